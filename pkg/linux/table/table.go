// Package table prints aligned columns for a terminal.
//
// Cells hold what other people and machines wrote. A terminal obeys control characters, and a tab or a line break would forge a cell
// or a row. So they appear as Go writes them in strings: \x1b, \t, \n.
package table

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"
)

// Table is a writer for rows whose cells end with tabs. Print rows with Printf.
type Table struct{ columns *tabwriter.Writer }

// New returns a Table that writes to w. Call Flush at its end.
func New(w io.Writer) Table { return Table{tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)} }

// Write takes whole characters, and escapes all control characters but tabs and line breaks.
func (t Table) Write(p []byte) (int, error) {
	if _, err := io.WriteString(t.columns, escape(string(p), "\t\n")); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Flush writes what is left, and returns the error of the writer.
func (t Table) Flush() error { return t.columns.Flush() }

// Printf is like fmt.Fprintf, but only format can end a cell or a row: it escapes all control characters in args.
func Printf(w io.Writer, format string, args ...any) {
	cells := make([]any, len(args))
	for i, a := range args {
		cells[i] = cell{a}
	}
	fmt.Fprintf(w, format, cells...)
}

type cell struct{ value any }

func (c cell) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, escape(fmt.Sprintf(fmt.FormatString(f, verb), c.value), ""))
}

// Plain reports whether text appears in a cell as it is.
func Plain(text string) bool { return escape(text, "") == text }

// escape escapes invalid UTF-8, and the characters that are neither graphic nor in keep.
func escape(text, keep string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if invalid := r == utf8.RuneError && size == 1; invalid || !unicode.IsGraphic(r) && !strings.ContainsRune(keep, r) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		b.WriteString(char)
		text = text[size:]
	}
	return b.String()
}
