// Package initctl is the control socket of PID 1. Other processes ask init for its status, or tell it to restart a
// process, to reboot, or that the running slot was confirmed.
//
// The protocol is JSON lines over a unix socket: the client sends one request line, the server answers with one line
// and closes. It is this small because the server runs in PID 1. Only root is served: the socket's mode is 0600, and
// the server checks the peer's credentials.
package initctl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Path is init's control socket.
const Path = layout.RunDir + "/init.sock"

// Verb is what a request asks for.
type Verb string

// The verbs. start, stop and restart need a process.
const (
	VerbStatus   Verb = "status"
	VerbStart    Verb = "start"
	VerbStop     Verb = "stop"
	VerbRestart  Verb = "restart"
	VerbReboot   Verb = "reboot"
	VerbPowerOff Verb = "poweroff"
	VerbAnnounce Verb = "announce" // prints a line on the console
	VerbReload   Verb = "reload"   // applies the configuration's files; the status has the result
	// VerbConfirm ends the deadline of a trial. init believes only the slot state on the disk, and reads it.
	VerbConfirm Verb = "confirm"
)

// ShutsDown reports whether v takes the machine down, and with it the process that asks.
func (v Verb) ShutsDown() bool { return v == VerbReboot || v == VerbPowerOff }

// Request is one line from the client.
type Request struct {
	Verb    Verb   `json:"verb"`
	Process string `json:"process,omitempty"` // for start, stop and restart
	Text    string `json:"text,omitempty"`    // for announce
	Mark    string `json:"mark,omitempty"`    // for announce: also adds a mark of this name to the status's timeline
	// Try is for reload: init applies the config file on trial, and drops it after this time. 0: it drops it now.
	Try time.Duration `json:"try,omitempty"`
}

// response is the line that answers. Error is empty on success.
type response struct {
	Error  string         `json:"error,omitempty"`
	Status *status.Status `json:"status,omitempty"`
}

const (
	maxRequest  = 4 << 10 // bytes of a request line
	maxResponse = 1 << 20
	maxText     = 512
	maxName     = 64
)

// ErrRequest is wrapped by the errors of ParseRequest.
var ErrRequest = errors.New("bad request")

// ParseRequest reads one request line. It rejects unknown fields, trailing data and a missing argument.
func ParseRequest(line []byte) (Request, error) {
	if len(line) > maxRequest {
		return Request{}, fmt.Errorf("%w: longer than %d bytes", ErrRequest, maxRequest)
	}
	dec := json.NewDecoder(bytes.NewReader(line))
	dec.DisallowUnknownFields()
	var req Request
	if err := dec.Decode(&req); err != nil {
		return Request{}, fmt.Errorf("%w: %w", ErrRequest, err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return Request{}, fmt.Errorf("%w: data after the request", ErrRequest)
	}
	return req, req.check()
}

func (r Request) check() error {
	var process, text bool
	switch r.Verb {
	case VerbStatus, VerbReboot, VerbPowerOff, VerbConfirm, VerbReload:
	case VerbStart, VerbStop, VerbRestart:
		process = true
	case VerbAnnounce:
		text = true
	default:
		return fmt.Errorf("%w: unknown verb %.40q", ErrRequest, r.Verb)
	}
	switch {
	case process != (r.Process != ""):
		return fmt.Errorf("%w: verb %s with process %.40q", ErrRequest, r.Verb, r.Process)
	case text != (r.Text != ""):
		return fmt.Errorf("%w: verb %s with text %.40q", ErrRequest, r.Verb, r.Text)
	case r.Mark != "" && !text:
		return fmt.Errorf("%w: verb %s with mark %.40q", ErrRequest, r.Verb, r.Mark)
	case r.Try < 0 || r.Try > 0 && r.Verb != VerbReload:
		return fmt.Errorf("%w: verb %s with try %v", ErrRequest, r.Verb, r.Try)
	case len(r.Process) > maxName || len(r.Mark) > maxName || len(r.Text) > maxText:
		return fmt.Errorf("%w: argument too long", ErrRequest)
	}
	for _, c := range r.Process + r.Text + r.Mark {
		if c < 0x20 || c >= 0x7f && c < 0xa0 { // consoles print these texts
			return fmt.Errorf("%w: control character in argument", ErrRequest)
		}
	}
	return nil
}
