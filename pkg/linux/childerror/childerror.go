// Package childerror brings the error of a child process to its parent as a value, so that the parent needs to read none of its prose.
//
// The parent passes a file to the child, and names its descriptor in a variable. The child writes its error there. Both are programs of
// one release, so the file has no version.
package childerror

import (
	"encoding/json"
	"errors"
	"os"
	"strconv"
	"syscall"
)

// variable holds the descriptor of the file.
const variable = "CAIRN_ERROR_FD"

// Error is an error that keeps its identity from one process to another: errors.Is compares the codes.
type Error struct {
	Code string `json:"code,omitempty"` // "" for an error on which no parent branches
	Text string `json:"text"`
}

// New returns a sentinel error that a parent can find, with errors.Is, in the error of its child.
func New(code, text string) error { return &Error{code, text} }

func (e *Error) Error() string { return e.Text }

// Is reports whether target has the same code.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && e.Code != "" && e.Code == other.Code
}

// Parent is the process that has started this one. A nil Parent has not asked for an error.
type Parent struct{ file *os.File }

// FindParent returns the Parent, if that has used Start. Call it first in main: it hides the file from this process's own children.
func FindParent() *Parent {
	fd, err := strconv.Atoi(os.Getenv(variable))
	if err != nil || fd <= syscall.Stderr {
		return nil
	}
	os.Unsetenv(variable)
	syscall.CloseOnExec(fd)
	return &Parent{os.NewFile(uintptr(fd), variable)}
}

// Send gives err to the parent, with its whole text and the first code in it. It reports whether the parent has it. If not, the caller
// prints it.
func (p *Parent) Send(err error) bool {
	if p == nil {
		return false
	}
	sent := Error{Text: err.Error()}
	if coded, ok := errors.AsType[*Error](err); ok {
		sent.Code = coded.Code
	}
	return json.NewEncoder(p.file).Encode(sent) == nil
}
