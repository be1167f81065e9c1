package upgrade

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

func (w *world) mustBoot() *Manager {
	w.t.Helper()
	m, err := w.boot()
	if err != nil {
		w.t.Fatal(err)
	}
	return m
}

func (w *world) status(m *Manager) Status {
	w.t.Helper()
	st, err := m.Status()
	if err != nil {
		w.t.Fatal(err)
	}
	return st
}

// cutDuringCheck cuts the power while an operator's upgrade reads the channel, and starts the machine again.
func (w *world) cutDuringCheck(q Request) *Manager {
	w.t.Helper()
	m := w.mustBoot()
	w.releases.checked = func() {
		w.cut = "power"
		w.say("power")
		w.releases.down.Store(true)
	}
	if _, err := m.Upgrade(w.t.Context(), q, func(Progress) {}); err == nil {
		w.t.Fatal("Upgrade without power came to an end")
	}
	w.releases.checked, w.sources = nil, nil
	w.releases.down.Store(false)
	m = w.mustBoot()
	if asked := w.status(m).Requested; asked == nil || asked.Source != "" {
		w.t.Fatalf("after the cut the status has the request %+v; want it, without its source", asked)
	}
	return m
}

func TestPowerCutDuringCheck(t *testing.T) {
	for _, tt := range []struct {
		name           string
		q              Request
		trial          slot.Slot
		hold, restarts bool
	}{
		{"the newest version", Request{}, slot.B, false, true},
		{"from a USB drive", Request{Version: "1.1.0", Source: "file:///mnt"}, slot.B, false, true},
		{"no reboot", Request{NoReboot: true}, slot.B, false, false},
		{"prepare", Request{Prepare: true}, "", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			m := w.cutDuringCheck(tt.q)
			w.works(m, config.Upgrade{})
			st := w.status(m)
			if st.Requested != nil || st.Open == nil || st.Open.Hold != tt.hold || st.Trial != tt.trial {
				t.Errorf("request %v, open %+v, on trial %q; want no request, hold %v, on trial %q", st.Requested, st.Open, st.Trial, tt.hold, tt.trial)
			}
			if slices.Contains(w.log, "reboot") != tt.restarts || w.sources[0] != tt.q.Source {
				t.Errorf("it did %q with the sources %q; want a restart: %v", w.log, w.sources, tt.restarts)
			}
		})
	}
}

func TestRepeatedCheckWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(9 * time.Hour)
		w := newWorld(t)
		m := w.cutDuringCheck(Request{})
		w.releases.down.Store(true)
		w.works(m, nights)
		if w.status(m).Requested == nil || m.Obstacle() == "" {
			t.Errorf("without a network the obstacle is %q; want one, and the request kept", m.Obstacle())
		}
		w.releases.down.Store(false)
		time.Sleep(time.Hour)
		w.works(m, nights)
		if st := w.status(m); st.Open == nil || !st.Open.Whole() || m.Obstacle() != "" || slices.Contains(w.log, "reboot") {
			t.Errorf("at 10:00: %+v after %q; want it ready, and no restart", st.Open, w.log)
		}
	})
}

func TestRequestEnds(t *testing.T) {
	for name, end := range map[string]func(*world, *Manager){
		"cancelled": func(w *world, m *Manager) {
			if err := m.Cancel(w.t.Context(), "not now"); err != nil {
				w.t.Fatal(err)
			}
			w.ends(history.Abandoned, history.Operator, slot.A)
		},
		"refused": func(w *world, m *Manager) {
			w.releases.manifest.Target = "arm64"
			w.works(m, config.Upgrade{})
			w.ends(history.Abandoned, "", slot.A)
		},
		"another release runs": func(_ *world, m *Manager) { m.o.Running.Version = "0.9.0" },
		"the operator gets an error": func(w *world, m *Manager) {
			w.releases.down.Store(true)
			if _, err := m.Upgrade(w.t.Context(), Request{}, nil); !errors.Is(err, errDown) {
				w.t.Errorf("Upgrade = %v; want %v", err, errDown)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			m := w.cutDuringCheck(Request{Version: "1.1.0"})
			end(w, m)
			if st := w.status(m); st.Requested != nil || st.Open != nil {
				t.Errorf("request %v, open %v; want neither", st.Requested, st.Open)
			}
		})
	}
}

func TestShutdownDuringCheck(t *testing.T) {
	w := newWorld(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w.releases.checked = func() { stop(); w.releases.down.Store(true) }
	if _, err := w.mustBoot().Upgrade(ctx, Request{}, nil); err == nil || w.status(w.mustBoot()).Requested == nil {
		t.Errorf("Upgrade = %v; want an error, and the request kept", err)
	}
}

// TestPowerCutAfterRestartWasAsked cuts the power while "cairnctl upgrade --restart" reads the slot back.
func TestPowerCutAfterRestartWasAsked(t *testing.T) {
	w := newWorld(t)
	m := w.mustBoot()
	if _, err := m.Upgrade(t.Context(), Request{Prepare: true}, nil); err != nil {
		t.Fatal(err)
	}
	w.cut = string(history.StepVerify)
	if _, err := m.Upgrade(t.Context(), Request{Restart: true}, func(p Progress) { w.say("%s", p.Step) }); !errors.Is(err, errCut) {
		t.Fatalf("Upgrade = %v; want the power cut", err)
	}
	w.works(w.mustBoot(), config.Upgrade{})
	w.mustBoot()
	w.ends(history.Confirmed, "", slot.B)
}
