package clock

import (
	"errors"
	"sync"
	"time"
)

var (
	errDenied   = errors.New("it refuses this machine; allow the machine there and run `cairnctl restart cairnd`, or name another in cairn.ntp_servers")
	errTooOften = errors.New("it wants to be asked less often")
)

// refusals are the servers that have sent a kiss-o'-death (RFC 5905 section 7.4). They are known by address, because a pool's name
// stands for many servers. It may be used concurrently.
type refusals struct {
	denied   sync.Map
	tooOften sync.Map // when each has said so
}

// note keeps the kiss code of an answer, which may be empty, and returns what check returns from now on.
func (r *refusals) note(address, code string) error {
	switch code {
	case "DENY", "RSTR":
		r.denied.Store(address, true)
	case "RATE":
		r.tooOften.Store(address, time.Now())
	}
	return r.check(address)
}

// check returns an error if the server must not be asked now.
func (r *refusals) check(address string) error {
	if _, denied := r.denied.Load(address); denied {
		return errDenied
	}
	if said, ok := r.tooOften.Load(address); ok && time.Since(said.(time.Time)) < maxInterval {
		return errTooOften
	}
	return nil
}
