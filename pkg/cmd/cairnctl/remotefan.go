package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
)

// mostSharedInput bounds the input for several machines, in bytes. It is kept in memory.
const mostSharedInput = 16 << 20

// fanOut runs one command line at several machines, or at several sites. Each line of text begins with the name of its origin. JSON
// becomes one object, with a member for each.
type fanOut struct {
	std    streams
	line   commandLine
	input  []byte
	atOnce int
}

func newFanOut(std streams, line commandLine, atOnce int) (f fanOut, err error) {
	if _, named := line.find("--file", "--output-file"); named {
		return f, usageError{errors.New("several machines cannot write the same file; leave out its name, or name one machine")}
	}
	f = fanOut{std: std, line: line, atOnce: atOnce}
	if std.in != nil {
		f.input, err = io.ReadAll(io.LimitReader(std.in, mostSharedInput+1))
	}
	if len(f.input) > mostSharedInput {
		return f, fmt.Errorf("several machines get at most %d MiB; name one machine", mostSharedInput>>20)
	}
	return f, err
}

// run calls one for each name, and returns the exit codes. When ctx ends it starts no more, and says where the command has not run.
func (f fanOut) run(ctx context.Context, names []string, one func(i int, own streams) int) ([]int, error) {
	out, errs := &lockedWriter{w: f.std.out}, &lockedWriter{w: f.std.errs}
	codes, values := make([]int, len(names)), make([]bytes.Buffer, len(names))
	slots := make(chan struct{}, f.atOnce)
	var running sync.WaitGroup
	for i, name := range names {
		if slots <- struct{}{}; ctx.Err() != nil {
			<-slots
			codes[i] = exitUnreachable
			fmt.Fprintf(errs, "%s: cairnctl: interrupted before the command has started here\n", name)
			continue
		}
		running.Go(func() {
			defer func() { <-slots }()
			ownOut, ownErrs := &prefixer{w: out, prefix: name + ": ", hold: !f.line.is("logs")}, &prefixer{w: errs, prefix: name + ": "}
			defer ownErrs.flush()
			defer ownOut.flush()
			own := streams{in: bytes.NewReader(f.input), out: ownOut, errs: ownErrs}
			if f.line.wantsJSON() {
				own.out = &values[i]
			}
			codes[i] = one(i, own)
		})
	}
	running.Wait()
	if f.line.wantsJSON() {
		return codes, printValues(f.std.out, names, values)
	}
	return codes, nil
}

// printValues prints the JSON of each origin under its name, and null for one that printed none. It does not indent a value anew: one
// that is nested deeply would grow ten thousand times.
func printValues(w io.Writer, names []string, values []bytes.Buffer) error {
	out := bufio.NewWriter(w)
	separator := ""
	out.WriteString("{")
	for i, name := range names {
		value := bytes.TrimSpace(values[i].Bytes())
		if !json.Valid(value) {
			value = []byte("null")
		}
		fmt.Fprintf(out, "%s\n  %q: %s", separator, name, bytes.ReplaceAll(value, []byte("\n"), []byte("\n  "))) // a name is a remote.ValidNode
		separator = ","
	}
	out.WriteString("\n}\n")
	return out.Flush()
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
