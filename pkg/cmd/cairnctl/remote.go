package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// allNodes stands for every server and agent of the cluster.
	allNodes = "all"
	// mostSharedInput bounds the input for allNodes, in bytes. It is kept in memory.
	mostSharedInput = 16 << 20
	// waitNotice is how long a command may print nothing before the workstation says that it waits.
	waitNotice = 5 * time.Second
)

// destination is where --node runs a command.
type destination struct{ node, kubeconfig, context string }

// streams are the standard streams of a command.
type streams struct {
	in        io.Reader
	out, errs io.Writer
}

// run runs a command line on the destination's machines, and returns the exit code.
func (d *destination) run(ctx context.Context, std streams, line commandLine) int {
	line, file, err := line.withInput()
	if err != nil {
		return report(std.errs, err)
	}
	switch file {
	case "":
		std.in = nil
	case standardStream:
	default:
		f, err := os.Open(file)
		if err != nil {
			return report(std.errs, err)
		}
		defer f.Close()
		std.in, std.errs = f, renamer{std.errs, file}
	}
	client, err := login(ctx, d.kubeconfig, d.context)
	if err != nil {
		return report(std.errs, err)
	}
	if d.node != allNodes {
		return runOn(ctx, client, d.node, std, line)
	}
	code, err := runOnAll(ctx, client, std, line)
	return max(code, report(std.errs, err))
}

// runOn runs a command line on one machine, and returns the exit code.
func runOn(ctx context.Context, client remote.Client, node string, std streams, line commandLine) int {
	line, file := line.withOutput(fmt.Sprintf("cairn-support-%s-%s.tar.gz", node, time.Now().UTC().Format("20060102T150405Z")))
	if file == "" && line.value("--file", "--output-file") == standardStream && isTerminal(std.out) {
		return report(std.errs, usageError{errors.New("standard output is a terminal; redirect it to a file")})
	}
	errs := &lockedWriter{w: std.errs}
	notice := time.AfterFunc(waitNotice, func() { fmt.Fprintf(errs, "Waiting for %s...\n", node) })
	defer notice.Stop()
	code := exitOK
	run := func(out io.Writer) (err error) {
		code, err = client.Run(ctx, node, remote.Command{Args: line, Stdin: std.in, Stdout: stopper{out, notice}, Stderr: stopper{errs, notice}})
		if err == nil && code != exitOK {
			return errShown
		}
		return err
	}
	var err error
	if file == "" {
		err = run(std.out)
	} else if err = atomicfile.Create(file, func(f *os.File) error { return run(f) }); err == nil {
		err = printSaved(std.out, line, file)
	}
	switch {
	case errors.Is(err, errShown):
		return code
	case err != nil && ctx.Err() != nil && line.is("logs"):
		return exitOK // the usual end of --follow
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("interrupted. A command that changes something continues on %s", node)
	case errors.Is(err, remote.ErrLost):
		err = fmt.Errorf("%w. A command that changes something continues; see `cairnctl --node %s status`", err, node)
	}
	return report(errs, err)
}

func printSaved(w io.Writer, line commandLine, file string) error {
	if line.wantsJSON() {
		return json.NewEncoder(w).Encode(map[string]string{"file": file})
	}
	_, err := fmt.Fprintf(w, "Saved as %s.\n", file)
	return err
}

// runOnAll runs a command line on all machines at the same time, and returns the highest exit code. Each line of text begins with
// its machine's name. JSON becomes one object, with a member for each machine.
func runOnAll(ctx context.Context, client remote.Client, std streams, line commandLine) (int, error) {
	if _, named := line.find("--file", "--output-file"); named {
		return 0, usageError{errors.New("all machines cannot write the same file; leave out its name, or name one machine")}
	}
	var input []byte
	if std.in != nil {
		var err error
		if input, err = io.ReadAll(io.LimitReader(std.in, mostSharedInput+1)); err != nil {
			return 0, err
		}
		if len(input) > mostSharedInput {
			return 0, fmt.Errorf("--node all sends at most %d MiB; name one machine", mostSharedInput>>20)
		}
	}
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return 0, err
	}
	out, errs := &lockedWriter{w: std.out}, &lockedWriter{w: std.errs}
	codes, values := make([]int, len(nodes)), make([]bytes.Buffer, len(nodes))
	var running sync.WaitGroup
	for i, node := range nodes {
		running.Go(func() {
			ownOut, ownErrs := &prefixer{w: out, prefix: node + ": "}, &prefixer{w: errs, prefix: node + ": "}
			defer ownErrs.flush()
			defer ownOut.flush()
			own := streams{in: bytes.NewReader(input), out: ownOut, errs: ownErrs}
			if line.wantsJSON() {
				own.out = &values[i]
			}
			ownOut.hold = !line.is("logs")
			codes[i] = runOn(ctx, client, node, own, line)
		})
	}
	running.Wait()
	if line.wantsJSON() {
		err = printValues(std.out, nodes, values)
	}
	return slices.Max(append(codes, exitOK)), err
}

// printValues prints the JSON of each machine under its name, and null for a machine that printed none.
func printValues(w io.Writer, nodes []string, values []bytes.Buffer) error {
	all := map[string]json.RawMessage{}
	for i, node := range nodes {
		all[node] = nil
		if json.Valid(values[i].Bytes()) {
			all[node] = values[i].Bytes()
		}
	}
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(all)
}

// prefixer writes whole lines, each behind a prefix.
type prefixer struct {
	w      io.Writer
	prefix string
	hold   bool // until flush, so that the tables of two machines do not mix
	rest   []byte
}

// mostHeld bounds what a prefixer keeps, in bytes.
const mostHeld = 1 << 20

func (p *prefixer) Write(data []byte) (int, error) {
	p.rest = append(p.rest, data...)
	switch {
	case len(p.rest) > mostHeld:
		return len(data), p.print(len(p.rest))
	case p.hold:
		return len(data), nil
	}
	return len(data), p.print(bytes.LastIndexByte(p.rest, '\n') + 1)
}

func (p *prefixer) flush() { _ = p.print(len(p.rest)) } // there is nobody to tell

// print writes the first n bytes of rest.
func (p *prefixer) print(n int) error {
	var text strings.Builder
	for line := range strings.Lines(string(p.rest[:n])) {
		text.WriteString(p.prefix + strings.TrimSuffix(line, "\n") + "\n")
	}
	p.rest = p.rest[n:]
	_, err := io.WriteString(p.w, text.String())
	return err
}

// lockedWriter lets several goroutines write.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

// stopper stops a timer when the first output comes.
type stopper struct {
	w     io.Writer
	timer *time.Timer
}

func (s stopper) Write(p []byte) (int, error) {
	s.timer.Stop()
	return s.w.Write(p)
}

// renamer puts the name of the file that was sent into the machine's messages about its standard input.
type renamer struct {
	w    io.Writer
	file string
}

func (r renamer) Write(p []byte) (int, error) {
	_, err := r.w.Write(bytes.ReplaceAll(p, []byte("/dev/stdin"), []byte(r.file)))
	return len(p), err
}
