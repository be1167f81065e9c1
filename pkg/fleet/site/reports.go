package site

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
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

// latest returns a report that is younger than age. However often a hub asks, the machine is inspected no more often.
func (s *reports) latest(ctx context.Context, age time.Duration) fleet.Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.collected) >= age {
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
	for age := s.interval; ; {
		if missing := 1 - allowance.Tokens(); missing > 0 && retry.Pause(r.Context(), time.Duration(missing*float64(s.interval))) != nil {
			return
		}
		report := s.latest(r.Context(), age)
		var answered <-chan struct{}
		if report.Answers, answered = s.orders.answers(); pace.admit(report, time.Now()) {
			if allowance.Reserve(); json.NewEncoder(w).Encode(report) != nil || out.Flush() != nil {
				return
			}
		}
		select {
		case <-r.Context().Done():
			return
		case <-answered: // the order may have changed the machine
			age = s.interval / eagerness
		case <-time.After(s.interval):
			age = s.interval
		}
	}
}
