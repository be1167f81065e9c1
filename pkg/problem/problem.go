// Package problem describes what is wrong with a machine or its cluster as values with stable codes.
//
// Viewers, the screen in the shop and support bundles show problems. So a text names objects and fields. It never quotes a value, nor the
// output of another program, which may hold one.
//
// The files codes_*.go define all codes. The manual's table is made from them.
package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Severity says whether a problem makes the status unhealthy.
type Severity string

const (
	// Error says that something does not work. The status is unhealthy.
	Error Severity = "error"
	// Warning says that something deserves a look. The status stays healthy.
	Warning Severity = "warning"
	// Notice says something that is normal on many machines.
	Notice Severity = "notice"
)

var bySeverity = []Severity{Error, Warning, Notice}

// Problem is one thing that is wrong. Its JSON is a stable interface: fields may be added, never renamed.
type Problem struct {
	Code     Code      `json:"code"`
	Severity Severity  `json:"severity"`
	Object   string    `json:"object,omitempty"` // such as "Pod shop/till" or "process store"; empty for the machine itself
	Since    time.Time `json:"since,omitzero"`   // zero if nobody knows
	Text     string    `json:"text"`             // without the object, and without a full stop
	Remedy   string    `json:"remedy,omitempty"` // whole sentences
}

// New returns a problem with the severity and the remedy of its code. Its texts are single lines that are safe to print.
func (c Code) New(object, format string, args ...any) Problem {
	k := kinds[c]
	text := strings.TrimRight(Printable(fmt.Sprintf(format, args...)), ".")
	return Problem{Code: c, Severity: k.Severity, Object: Printable(object), Text: text, Remedy: k.Remedy}
}

// WithRemedy returns p with another remedy than that of its code.
func (p Problem) WithRemedy(format string, args ...any) Problem {
	p.Remedy = Printable(fmt.Sprintf(format, args...))
	return p
}

// From returns p with the time at which it began.
func (p Problem) From(since time.Time) Problem {
	p.Since = since.UTC().Truncate(time.Second)
	return p
}

// Summary returns the object and the text.
func (p Problem) Summary() string {
	if p.Object == "" {
		return Printable(p.Text)
	}
	return Printable(p.Object + ": " + p.Text)
}

// String returns the summary and the remedy as one line.
func (p Problem) String() string { return strings.TrimSpace(p.Summary() + ". " + Printable(p.Remedy)) }

// Printable returns text as one line without control characters. Whoever may write an object chooses parts of its problem.
func Printable(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }), " ")
}

// List is problems of any source.
type List []Problem

// Sorted returns the gravest problems first, and causes before their effects. Problems of one layer keep their order.
func (l List) Sorted() List {
	return slices.SortedStableFunc(slices.Values(l), func(a, b Problem) int {
		return cmp.Or(slices.Index(bySeverity, a.Severity)-slices.Index(bySeverity, b.Severity), cmp.Compare(a.Code.Layer(), b.Code.Layer()))
	})
}

// Continuing returns a copy in which each problem without Since has that of the earlier one with its code and object.
func (l List) Continuing(earlier List) List {
	type key struct {
		code   Code
		object string
	}
	began := map[key]time.Time{}
	for _, p := range earlier {
		began[key{p.Code, p.Object}] = p.Since
	}
	next := slices.Clone(l)
	for i, p := range next {
		if p.Since.IsZero() {
			next[i].Since = began[key{p.Code, p.Object}]
		}
	}
	return next
}

// Where returns the problems for which keep is true.
func (l List) Where(keep func(Problem) bool) List {
	return slices.DeleteFunc(slices.Clone(l), func(p Problem) bool { return !keep(p) })
}

// Of returns the problems of one severity.
func (l List) Of(s Severity) List {
	return l.Where(func(p Problem) bool { return p.Severity == s })
}

// Has reports whether a problem has one of the codes.
func (l List) Has(codes ...Code) bool {
	return slices.ContainsFunc(l, func(p Problem) bool { return slices.Contains(codes, p.Code) })
}

// Codes returns the code of each problem.
func (l List) Codes() []Code {
	var codes []Code
	for _, p := range l {
		codes = append(codes, p.Code)
	}
	return codes
}
