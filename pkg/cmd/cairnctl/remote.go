package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// allNodes stands for every server and agent of the cluster.
	allNodes = "all"
	// waitNotice is how long a command may print nothing before the workstation says that it waits.
	waitNotice = 5 * time.Second
)

// destination is where --node and --site run a command. At a site an empty node is any server.
type destination struct{ site, node, kubeconfig, context string }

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
	if _, sendsKey := line.find("--key-file"); sendsKey && d.site != "" && std.in != nil {
		if std.in, err = keyForHub(std.in); err != nil {
			return report(std.errs, err)
		}
	}
	client, err := login(ctx, d.kubeconfig, d.context)
	if err != nil {
		return report(std.errs, err)
	}
	if d.site == "" {
		return machines{client: client}.run(ctx, d.node, std, line)
	}
	errs := &escaper{w: std.errs} // an error may quote the hub or a site
	defer errs.flush()
	std.errs = errs
	code, err := d.runOnSites(ctx, client, std, line)
	return max(code, report(std.errs, err))
}

// machines are those of the kubeconfig's cluster, or of one site.
type machines struct {
	client remote.Client
	site   string
	room   *room // nil without a site
}

// run runs a command line on one machine or on allNodes, and returns the exit code.
func (m machines) run(ctx context.Context, node string, std streams, line commandLine) int {
	if node != allNodes {
		return m.runOn(ctx, node, std, line)
	}
	code, err := m.runOnAll(ctx, std, line)
	return max(code, report(std.errs, err))
}

// names returns a machine's part of the name of a file, and the flags that reach it.
func (m machines) names(node string) (stem, flags string) {
	switch {
	case m.site == "":
		return node, "--node " + node
	case node == "":
		return m.site, "--site " + m.site
	}
	return m.site + "_" + node, "--site " + m.site + " --node " + node
}

// runOn runs a command line on one machine, and returns the exit code.
func (m machines) runOn(ctx context.Context, node string, std streams, line commandLine) int {
	stem, flags := m.names(node)
	name := cmp.Or(node, m.site)
	line, file := line.withOutput(fmt.Sprintf("cairn-support-%s-%s.tar.gz", stem, time.Now().UTC().Format("20060102T150405Z")))
	binary := file == "" && line.value("--file", "--output-file") == standardStream
	if binary && isTerminal(std.out) {
		return report(std.errs, usageError{errors.New("standard output is a terminal; redirect it to a file")})
	}
	if m.site != "" && !binary {
		text := &escaper{w: std.out}
		defer text.flush()
		std.out = text
	}
	errs := &lockedWriter{w: std.errs}
	notice := time.AfterFunc(waitNotice, func() { fmt.Fprintf(errs, "Waiting for %s...\n", name) })
	defer notice.Stop()
	code := exitOK
	run := func(out io.Writer) (err error) {
		code, err = m.client.Run(ctx, node, remote.Command{
			Args: line, Stdin: std.in, Stdout: stopper{m.room.bound(out), notice}, Stderr: stopper{m.room.bound(errs), notice},
		})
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
		err = fmt.Errorf("interrupted. A command that changes something continues on %s", name)
	case errors.Is(err, remote.ErrLost):
		err = fmt.Errorf("%w. A command that changes something continues; see `cairnctl %s status`", err, flags)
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

// runOnAll runs a command line on all machines, and returns the highest exit code.
func (m machines) runOnAll(ctx context.Context, std streams, line commandLine) (int, error) {
	each, err := newFanOut(std, line, mostAtOnce)
	if err != nil {
		return 0, err
	}
	list, err := m.client.Nodes(ctx)
	switch {
	case err != nil:
		return 0, err
	case m.site == "":
		each.atOnce = max(len(list.Nodes), 1)
	case line.follows() && len(list.Nodes) > mostAtOnce:
		return 0, usageError{fmt.Errorf("--follow works for at most %d machines of a site; name one", mostAtOnce)}
	}
	codes, err := each.run(ctx, list.Nodes, func(i int, own streams) int { return m.runOn(ctx, list.Nodes[i], own, line) })
	if list.Incomplete != "" {
		err = errors.Join(err, fmt.Errorf("other machines are %w: %s", remote.ErrUnreachable, list.Incomplete))
	}
	return slices.Max(append(codes, exitOK)), err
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
