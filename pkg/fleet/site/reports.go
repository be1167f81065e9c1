package site

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// collectTimeout is longer than the time limits of all that a report asks, together.
const collectTimeout = 45 * time.Second

// reports answers the hub's request for reports.
type reports struct {
	collect  func(context.Context) fleet.Report
	interval time.Duration
	orders   *orders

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
		s.report = fit(s.collect(ctx), fleet.MaxReport-maxAnswers-len("\n"))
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
	allowance := rate.NewLimiter(rate.Every(s.interval), fleet.ReportBurst)
	for {
		report := s.latest(r.Context())
		var answered <-chan struct{}
		if report.Answers, answered = s.orders.answers(); pace.admit(report, time.Now()) {
			if allowance.Wait(r.Context()) != nil || json.NewEncoder(w).Encode(report) != nil || out.Flush() != nil {
				return
			}
		}
		select {
		case <-r.Context().Done():
			return
		case <-answered:
		case <-time.After(s.interval):
		}
	}
}
