package upgrade

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// nights is a machine that may restart by itself at night.
var nights = config.Upgrade{Window: config.Window{Start: "02:00", DurationText: "2h"}}

// TestInterrupted: an operator's upgrade that a power cut ended goes on by itself, from where it was asked for, and the
// restart waits for the window.
func TestInterrupted(t *testing.T) { synctest.Test(t, testInterrupted) }

func testInterrupted(t *testing.T) {
	time.Sleep(3 * time.Hour) // a bubble begins at midnight, UTC
	w := newWorld(t)
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	w.releases.meanwhile = func(context.Context) {
		w.cut = "power"
		w.say("power")
		w.releases.down.Store(true)
	}
	if _, err := m.Upgrade(t.Context(), Request{Source: "file:///mnt"}, func(Progress) {}); err == nil {
		t.Fatal("Upgrade without power came to an end")
	}
	w.sources = nil
	w.releases.down.Store(false)
	if m, err = w.boot(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(6 * time.Hour)
	w.works(m, nights)
	if st, open, err := w.history.State(); err != nil || !open || st.Step != history.StepSnapshot || st.Hold {
		t.Errorf("at 9:00: %+v, %v; want it ready, and no restart", st, err)
	}
	time.Sleep(18 * time.Hour)
	w.works(m, nights)
	if last := w.log[len(w.log)-1]; last != "reboot" {
		t.Errorf("at 3:00 the last thing was %s; want the restart", last)
	}
	if diff := cmp.Diff([]string{"file:///mnt", "file:///mnt"}, w.sources); diff != "" {
		t.Errorf("sources (-want +got):\n%s", diff)
	}
	if _, err := w.boot(); err != nil {
		t.Fatal(err)
	}
	w.ends(history.Confirmed, "", slot.B)
}

// TestDaemonEndsBeforeTheRestart: armed is not yet restarted.
func TestDaemonEndsBeforeTheRestart(t *testing.T) {
	for _, noReboot := range []bool{false, true} {
		w := newWorld(t)
		m, err := w.boot()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Upgrade(t.Context(), Request{NoReboot: noReboot}, func(Progress) {}); err != nil {
			t.Fatal(err)
		}
		w.log = nil
		m = w.manager() // another process on the same machine
		if err := m.trial.settle(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.works(m, config.Upgrade{})
		if slices.Contains(w.log, "reboot") == noReboot {
			t.Errorf("no reboot wanted: %v, and what happened: %q", noReboot, w.log)
		}
	}
}

// TestWithdrawnMeanwhile: the daemon ends between arming and the restart, and then the cluster has changed its mind.
func TestWithdrawnMeanwhile(t *testing.T) {
	w := newWorld(t)
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	w.order(m, "1", nodeupgrade.Restart)
	w.works(m, config.Upgrade{})
	w.log = nil
	delete(w.notes, nodeupgrade.WantedAnnotation)
	m = w.manager()
	m.NodeSeen(w.notes)
	if err := m.trial.settle(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.works(m, config.Upgrade{})
	w.ends(history.Abandoned, "", slot.A)
	if slices.Contains(w.log, "reboot") {
		t.Errorf("it restarted: %q", w.log)
	}
}

// TestChannel: what is new is prepared at any time, and an operator's word keeps a version away.
func TestChannel(t *testing.T) { synctest.Test(t, testChannel) }

func testChannel(t *testing.T) {
	time.Sleep(3 * time.Hour)
	w := newWorld(t)
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(6 * time.Hour)
	auto := nights
	auto.Auto, auto.Source = true, "file:///mnt"
	m.o.Settings = auto
	follow := func() (string, error) {
		in, err := m.auto.inputs()
		if err != nil {
			t.Fatal(err)
		}
		do, at := in.next()
		if do != doPrepare || at.After(in.now) {
			t.Fatalf("%s at %s; want a look at the channel", do, at)
		}
		err = m.auto.do(t.Context(), do, in)
		s, stateErr := m.state()
		return s.prepared, errors.Join(stateErr, err)
	}
	if v, err := follow(); v != "1.1.0" || err != nil {
		t.Errorf("prepared %q, %v; want 1.1.0", v, err)
	}
	if err := m.Cancel(t.Context(), "not before Christmas"); err != nil {
		t.Fatal(err)
	}
	if v, err := follow(); v != "" || !errors.Is(err, ErrRefused) {
		t.Errorf("after it was cancelled: prepared %q, %v; want it refused", v, err)
	}
	if _, err := m.Upgrade(t.Context(), Request{Prepare: true}, func(Progress) {}); err != nil {
		t.Errorf("an operator wants it again: %v", err)
	}
}

// toldNode hears what a machine tells of itself.
type toldNode struct {
	Node
	told chan nodeupgrade.Phase
}

func (n toldNode) Annotate(_ context.Context, texts map[string]string) error {
	s, err := nodeupgrade.DecodeState(texts[nodeupgrade.StateAnnotation])
	n.told <- s.Phase
	return err
}

func (toldNode) Report(context.Context, ownnode.Condition) error { return nil }
func (toldNode) Uncordon(context.Context) error                  { return nil }
func (toldNode) Drain(context.Context, time.Duration) (ownnode.Drained, error) {
	return ownnode.Drained{Alone: true}, nil
}

// TestRun has everything at work at the same time, as in the daemon.
func TestRun(t *testing.T) { synctest.Test(t, testRun) }

func testRun(t *testing.T) {
	w := newWorld(t)
	m := w.manager()
	ctx, end := context.WithCancel(t.Context())
	told := make(chan nodeupgrade.Phase, 100)
	m.o.Node, m.o.Settings = toldNode{told: told}, nights
	var wg sync.WaitGroup
	wg.Go(func() { m.Run(ctx) })
	wg.Go(func() {
		for ctx.Err() == nil {
			if _, err := m.Status(); err != nil {
				t.Error(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
	await := func(want nodeupgrade.Phase) {
		t.Helper()
		for late := time.After(time.Minute); ; {
			select {
			case got := <-told:
				if got == want {
					return
				}
			case <-late:
				t.Fatalf("it never told %s", want)
			}
		}
	}
	m.NodeSeen(map[string]string{})
	await(nodeupgrade.Idle)
	for _, o := range []struct {
		step nodeupgrade.Step
		end  nodeupgrade.Phase
	}{{nodeupgrade.Prepare, nodeupgrade.Prepared}, {nodeupgrade.Restart, nodeupgrade.Restarting}} {
		text, err := nodeupgrade.Wanted{ID: string(o.step), Version: "1.1.0", Step: o.step}.Encode()
		if err != nil {
			t.Fatal(err)
		}
		m.NodeSeen(map[string]string{nodeupgrade.WantedAnnotation: text})
		await(o.end)
	}
	end()
	wg.Wait()
}

// TestSlowOperator: the daemon does not try to resume an operator's upgrade that is still under way, and reports no problem.
func TestSlowOperator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		m := w.manager()
		ctx, end := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer end()
		wg.Go(func() { m.Run(ctx) })
		synctest.Wait()
		slowly := func(p Progress) {
			if p.Name() != string(history.StepWrite) {
				return
			}
			time.Sleep(time.Hour)
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.auto.problem != "" || m.auto.failures > 0 {
				t.Errorf("during the download: %d failures, and the problem %q; want none", m.auto.failures, m.auto.problem)
			}
		}
		if _, err := m.Upgrade(ctx, Request{Prepare: true}, slowly); err != nil {
			t.Error(err)
		}
	})
}

// TestBusy asks for more while an operator's upgrade is under way. Only Cancel gets through, and ends it.
func TestBusy(t *testing.T) {
	w := newWorld(t)
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	cancelled := make(chan error, 1)
	w.releases.meanwhile = func(ctx context.Context) {
		_, planErr := m.Plan(t.Context(), Request{})
		_, upgradeErr := m.Upgrade(t.Context(), Request{}, nil)
		_, restartErr := m.Upgrade(t.Context(), Request{Restart: true}, nil)
		for i, err := range []error{planErr, upgradeErr, restartErr, m.Restart(t.Context(), "not healthy")} {
			if !errors.Is(err, ErrBusy) {
				t.Errorf("request %d: %v; want ErrBusy", i, err)
			}
		}
		go func() { cancelled <- m.Cancel(t.Context(), "not today") }()
		<-ctx.Done()
	}
	if _, err := m.Upgrade(t.Context(), Request{}, nil); !errors.Is(err, errCancelled) {
		t.Errorf("Upgrade = %v; want it cancelled", err)
	}
	if err := <-cancelled; err != nil {
		t.Error(err)
	}
	w.ends(history.Abandoned, history.Operator, slot.A)
}
