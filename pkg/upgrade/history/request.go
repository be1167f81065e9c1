package history

import (
	"cmp"
	"time"
)

const requestFile = "request.json"

// Request is an operator's upgrade during the step check. It has no Attempt and no State yet: those need the version, which only the
// release directory may know.
type Request struct {
	From        string    `json:"from"`              // the version that ran
	Version     string    `json:"version,omitempty"` // "" for the newest of the channel
	Source      string    `json:"source,omitempty"`  // as in State
	NoReboot    bool      `json:"no_reboot,omitempty"`
	Prepare     bool      `json:"prepare,omitempty"`
	DropDrivers []string  `json:"drop_drivers,omitempty"`
	Problem     string    `json:"problem,omitempty"` // why the check failed when the machine repeated it
	Since       time.Time `json:"since"`
}

// String is the request in one line.
func (q Request) String() string {
	text := "upgrade to " + cmp.Or(q.Version, "the newest version") + ", at step check: nothing is written yet"
	if q.Problem != "" {
		text += "; stopped: " + q.Problem
	}
	return text
}

// Request returns the request that is kept; false when there is none.
func (s *Store) Request() (Request, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var q Request
	found, err := s.read(requestFile, &q, func() error { return nil })
	if err != nil || !found {
		return Request{}, false, err
	}
	return q, true, nil
}

// SetRequest replaces the request.
func (s *Store) SetRequest(q Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	q.Problem, q.Since = short(q.Problem), clean(q.Since)
	return s.write(requestFile, q)
}

// ClearRequest removes the request, if there is one.
func (s *Store) ClearRequest() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.remove(requestFile)
}
