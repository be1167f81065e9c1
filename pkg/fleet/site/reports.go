package site

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// collectTimeout is longer than the time limits of all that a report asks, together.
const collectTimeout = 45 * time.Second

// reports answers the hub's request for reports.
type reports struct {
	collect  func(context.Context) fleet.Report
	interval time.Duration

	mu        sync.Mutex // guards all below
	report    fleet.Report
	collected time.Time
}

// latest returns a report that is less than an interval old. However often a hub asks, the machine is inspected no more often.
func (s *reports) latest(ctx context.Context) fleet.Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.collected) >= s.interval {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), collectTimeout) // the next link may get this report
		defer cancel()
		s.report = fit(s.collect(ctx), fleet.MaxReport-len("\n"))
		s.collected = time.Now()
	}
	return s.report
}

func (s *reports) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/jsonl")
	out := http.NewResponseController(w)
	if out.Flush() != nil {
		return
	}
	var pace pacer
	for {
		if report := s.latest(r.Context()); pace.admit(report, time.Now()) {
			if json.NewEncoder(w).Encode(report) != nil || out.Flush() != nil {
				return
			}
		}
		if retry.Pause(r.Context(), s.interval) != nil {
			return
		}
	}
}
