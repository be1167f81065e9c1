package notify

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/coreos/go-systemd/v22/daemon"
)

// Message is one datagram of sd_notify(3) with the assignments that the supervisor needs. It ignores others, as the
// protocol demands.
type Message struct {
	Ready     bool
	Stopping  bool
	Watchdog  bool
	Status    string        // free text for people; control characters are removed
	HasStatus bool          // there was a STATUS=, perhaps an empty one
	Extend    time.Duration // EXTEND_TIMEOUT_USEC=; 0: there was none
	PID       int           // of the sender, from the kernel; 0 if parsed without a socket
}

// ErrMalformed is wrapped by the errors of Parse.
var ErrMalformed = errors.New("malformed notification")

// maxDatagram limits a notification, as in systemd.
const maxDatagram = 4096

// maxStatus limits the text of STATUS= in bytes.
const maxStatus = 256

// Status returns the notification that sets a process's status to text. It joins the lines of text, which would otherwise count as further
// assignments, and shortens it to what one notification holds.
func Status(text string) string {
	message := "STATUS=" + strings.Join(strings.Fields(text), " ")
	return strings.ToValidUTF8(message[:min(len(message), maxDatagram)], "")
}

// ExtendTimeout returns the notification by which a process that is not ready asks for at least that much time from now.
func ExtendTimeout(by time.Duration) string {
	return fmt.Sprint("EXTEND_TIMEOUT_USEC=", by.Microseconds())
}

// GiveUp tells the supervisor, if there is one, why this process is about to end. The caller prints the error too.
func GiveUp(err error) { _, _ = daemon.SdNotify(false, Status(err.Error())) }

// Parse reads a notification: newline-separated NAME=VALUE assignments.
func Parse(data []byte) (Message, error) {
	if len(data) == 0 {
		return Message{}, fmt.Errorf("%w: empty", ErrMalformed)
	}
	if len(data) > maxDatagram {
		return Message{}, fmt.Errorf("%w: %d bytes, at most %d are taken", ErrMalformed, len(data), maxDatagram)
	}
	if !utf8.Valid(data) {
		return Message{}, fmt.Errorf("%w: not UTF-8", ErrMalformed)
	}
	var m Message
	for line := range strings.SplitSeq(string(data), "\n") {
		if line == "" {
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if !ok || name == "" {
			return Message{}, fmt.Errorf("%w: %.40q is not an assignment", ErrMalformed, line)
		}
		switch name {
		case "READY":
			m.Ready = m.Ready || value == "1"
		case "STOPPING":
			m.Stopping = m.Stopping || value == "1"
		case "WATCHDOG":
			m.Watchdog = m.Watchdog || value == "1"
		case "EXTEND_TIMEOUT_USEC":
			usec, err := strconv.ParseUint(value, 10, 48) // up to eight years
			if err != nil {
				return Message{}, fmt.Errorf("%w: %.40q is no time in microseconds", ErrMalformed, line)
			}
			m.Extend = time.Duration(usec) * time.Microsecond
		case "STATUS":
			m.Status, m.HasStatus = printable(value), true
		}
	}
	return m, nil
}

// printable removes control characters, because consoles show the text, and shortens it to maxStatus.
func printable(s string) string {
	s = strings.Map(func(r rune) rune {
		if r < 0x20 || r >= 0x7f && r < 0xa0 {
			return -1
		}
		return r
	}, s)
	if len(s) <= maxStatus {
		return s
	}
	cut := maxStatus
	for !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut]
}
