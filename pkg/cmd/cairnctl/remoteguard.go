package main

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"unicode/utf8"

	"github.com/cairn-os/cairn/pkg/linux/table"
)

// A site may be in the hands of a thief, so the workstation bounds its output, and lets none of it steer the terminal. What the site
// says never chooses a file: only the command line does.

// room is how many bytes all machines of a site may still send for one command. A nil room has no limit.
type room struct {
	limit int64
	used  atomic.Int64
}

func roomFor(line commandLine) *room {
	_, file := line.find("--output-file")
	switch {
	case line.wantsJSON() && !file && !line.is("support"): // it is kept in memory
		return &room{limit: 16 << 20}
	case line.follows():
		return &room{limit: math.MaxInt64}
	case file: // a backup
		return &room{limit: 16 << 30}
	}
	return &room{limit: 256 << 20}
}

// bound returns a writer that fails when the room is used up.
func (r *room) bound(w io.Writer) io.Writer {
	if r == nil {
		return w
	}
	return bounded{w, r}
}

type bounded struct {
	w    io.Writer
	room *room
}

func (b bounded) Write(p []byte) (int, error) {
	if b.room.used.Add(int64(len(p))) > b.room.limit {
		return 0, fmt.Errorf("the site sends more than %d MiB, so the rest is dropped. A command that changes something continues", b.room.limit>>20)
	}
	return b.w.Write(p)
}

// escaper writes control characters as package table does, but for tabs and line breaks. Call flush at its end.
type escaper struct {
	w    io.Writer
	rest []byte // the first bytes of a character
}

func (e *escaper) Write(p []byte) (int, error) {
	e.rest = append(e.rest, p...)
	whole := len(e.rest)
	for i := max(whole-utf8.UTFMax+1, 0); i < whole; i++ {
		if !utf8.FullRune(e.rest[i:]) {
			whole = i
		}
	}
	return len(p), e.print(whole)
}

func (e *escaper) flush() { _ = e.print(len(e.rest)) } // there is nobody to tell

// print writes the first n bytes of rest.
func (e *escaper) print(n int) error {
	if n == 0 {
		return nil
	}
	var text bytes.Buffer
	part := e.rest[:n]
	for i := bytes.IndexAny(part, "\t\n"); i >= 0; i = bytes.IndexAny(part, "\t\n") {
		table.Printf(&text, "%s", part[:i])
		text.WriteByte(part[i])
		part = part[i+1:]
	}
	table.Printf(&text, "%s", part)
	e.rest = e.rest[n:]
	_, err := text.WriteTo(e.w)
	return err
}
