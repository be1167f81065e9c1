package healthwatch

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/upgrade/health"
)

// shop is a machine whose kubelet may be down. Its log says at which minute since power-on what happened.
type shop struct {
	t     *testing.T
	path  string
	down  bool
	duty  Duty
	fails bool // errors are expected
	up    time.Duration
	log   []string
}

func (s *shop) say(format string, args ...any) {
	s.log = append(s.log, fmt.Sprintf("%d: ", int(s.up.Minutes()))+fmt.Sprintf(format, args...))
}

func (s *shop) Look(context.Context) []health.Check {
	return []health.Check{{Name: "node", OK: !s.down, Text: "NotReady"}}
}

func (s *shop) Duty(context.Context) Duty { return s.duty }

func (s *shop) Uptime() time.Duration { return s.up }

func (s *shop) Announce(_ context.Context, line string) { s.say("%s", line) }

func (s *shop) Restart(context.Context, string) error {
	s.say("restart")
	return nil
}

// boot starts the machine.
func (s *shop) boot() *Watcher {
	s.t.Helper()
	s.up = 0
	w, err := New(Options{
		Path: s.path, Policy: health.Policy{Alarm: 5 * time.Minute, Steady: 2 * time.Minute, Reboot: 20 * time.Minute, Quiet: 20 * time.Minute, Forget: 24 * time.Hour},
		Machine: s, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return w
}

func (s *shop) pass(w *Watcher, d time.Duration) {
	for end := s.up + d; s.up < end; s.up += time.Minute {
		if err := w.step(s.t.Context()); err != nil && !s.fails {
			s.t.Fatal(err)
		}
	}
}

func newShop(t *testing.T) *shop {
	return &shop{t: t, path: filepath.Join(t.TempDir(), "health.json"), duty: Full}
}

// TestOneRestart: a machine that stays ill is restarted once, and the next boot knows.
func TestOneRestart(t *testing.T) {
	s := newShop(t)
	w := s.boot()
	s.pass(w, 10*time.Minute)
	s.down = true
	s.pass(w, 21*time.Minute)
	w = s.boot()
	s.pass(w, 3*time.Hour)
	if h := w.Status(); h == nil || h.Healthy || !h.Alarmed || !h.Restarted || h.Text != "node: NotReady" {
		t.Errorf("status %+v", h)
	}
	s.down = false
	s.pass(w, 5*time.Minute)
	want := []string{
		"15: ALARM: this machine is not healthy: node: NotReady",
		"30: this machine is still not healthy and restarts once: node: NotReady", "30: restart",
		"5: ALARM: this machine is not healthy: node: NotReady",
		"182: this machine is healthy again",
	}
	if diff := cmp.Diff(want, s.log); diff != "" {
		t.Errorf("what happened (-want +got):\n%s", diff)
	}
}

// TestNoRestart: what keeps a machine from its restart.
func TestNoRestart(t *testing.T) {
	for name, change := range map[string]func(*shop){
		"an operator works on it": func(s *shop) { s.duty = Watch },
		"a trial is judged":       func(s *shop) { s.duty = Off },
		"the disk is read-only":   func(s *shop) { s.path = filepath.Join(s.path, "missing", "health.json") },
		"a damaged record": func(s *shop) {
			if err := os.WriteFile(s.path, []byte("{"), 0o600); err != nil {
				t.Fatal(err)
			}
		},
	} {
		s := newShop(t)
		s.down = true
		change(s)
		w := s.boot()
		s.fails = true
		s.pass(w, 2*time.Hour)
		if len(s.log) > 1 { // the alarm
			t.Errorf("%s: %q", name, s.log)
		}
	}
}
