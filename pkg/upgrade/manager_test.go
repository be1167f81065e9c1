package upgrade

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// world is a machine whose boot selector's files and history are real, and whose power comes and goes. It is all that its
// manager works with.
type world struct {
	t         *testing.T
	sys, data string // where CAIRN_SYS and CAIRN_DATA are
	kept      string // a copy of both, from when the power was cut
	releases  *directory
	notes     map[string]string // annotations of the machine's Node
	sources   []string          // release directories that were opened
	before    map[string]int    // what the judge was told
	backend   *bootloader.Store
	history   *history.Store
	log       []string // what happened, in order
	console   []string // what was announced
	healthy   bool
	panic     string
	boots     func(*Manager)              // is called before the daemon settles
	meanwhile func()                      // happens while the running release is judged
	drained   func(context.Context) error // happens when the pods are away
	spare     func() error                // says why the others need this machine
	cut       string                      // the word in the log at which the power is cut
	running   slot.Slot
	version   map[slot.Slot]string
}

// errCut is what everything returns when there is no power.
var errCut = errors.New("power cut")

// tempDir is in memory where that is possible: power cuts are played here, and each flush to a real disk takes its time.
func tempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "cairn-upgrade-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, sys: tempDir(t), data: tempDir(t), notes: map[string]string{}, releases: newDirectory(t, "1.1.0"), healthy: true, running: slot.A,
		version: map[slot.Slot]string{slot.A: "1.0.0", slot.B: "1.1.0"}}
	w.backend = bootloader.New(bootloader.Dir{Path: w.sys})
	if _, err := w.backend.Repair(slot.A); err != nil {
		t.Fatal(err)
	}
	var err error
	if w.history, err = history.Open(w.data, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	return w
}

// say logs, and cuts the power where that was asked for.
func (w *world) say(format string, args ...any) error {
	line := fmt.Sprintf(format, args...)
	w.log = append(w.log, line)
	if w.cut != "" && strings.HasPrefix(line, w.cut) && w.kept == "" {
		w.kept, w.cut = tempDir(w.t), "" // once
		w.copy(w.sys, filepath.Join(w.kept, "sys"))
		w.copy(w.data, filepath.Join(w.kept, "data"))
	}
	if w.kept != "" {
		return errCut
	}
	return nil
}

func (w *world) copy(from, to string) {
	w.t.Helper()
	if err := os.RemoveAll(to); err != nil {
		w.t.Fatal(err)
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		w.t.Fatal(err)
	}
}

// power brings it back after a cut: what was written since never was.
func (w *world) power() {
	if w.kept != "" {
		w.copy(filepath.Join(w.kept, "sys"), w.sys)
		w.copy(filepath.Join(w.kept, "data"), w.data)
	}
	w.kept = ""
}

// cutBackend cuts the power before or after a write of the selector's state.
type cutBackend struct {
	Selector
	w *world
}

func (b cutBackend) do(verb string, f func() (slot.State, error)) (slot.State, error) {
	if err := b.w.say("before %s", verb); err != nil {
		return slot.State{}, err
	}
	s, err := f()
	if err != nil {
		return s, err
	}
	return s, b.w.say("%s: %s", verb, s)
}

func (b cutBackend) Confirm(r slot.Slot) (slot.State, error) {
	return b.do("confirm", func() (slot.State, error) { return b.Selector.Confirm(r) })
}

func (b cutBackend) Adopt(running slot.Slot) (slot.State, error) {
	return b.do("adopt", func() (slot.State, error) { return b.Selector.Adopt(running) })
}

func (b cutBackend) RollBack() (slot.State, error) { return b.do("roll back", b.Selector.RollBack) }

func (b cutBackend) Arm(trial slot.Slot, tries int) (slot.State, error) {
	return b.do("arm", func() (slot.State, error) { return b.Selector.Arm(trial, tries) })
}

// Judge gives the world's verdict.
func (w *world) Judge(_ context.Context, _ time.Duration, before map[string]int, _ func(health.Progress)) (health.Verdict, error) {
	w.before = before
	if err := w.say("judge"); err != nil {
		return health.Verdict{}, err
	}
	if w.meanwhile != nil {
		w.meanwhile()
	}
	v := health.Verdict{Healthy: w.healthy, Reason: "all checks passed", Evidence: []health.Check{{Name: "node", OK: w.healthy, Text: "Ready", Looks: 7}}}
	if !w.healthy {
		v.Reason = "waiting for: node: NotReady"
	}
	return v, nil
}

func (w *world) OpenDirectory(url string) (Directory, error) {
	w.sources = append(w.sources, url)
	return w.releases, nil
}

func (w *world) SnapshotStore(context.Context) (string, error) { return "", nil }

func (w *world) Spare(context.Context) error {
	if w.spare == nil {
		return nil
	}
	return w.spare()
}

// Census counts a critical pod, if the drain is over.
func (w *world) Census(context.Context) (map[string]int, error) {
	n := 1
	if w.log[len(w.log)-1] != "drained" {
		n = 9
	}
	return map[string]int{"shop app=till": n}, nil
}

func (w *world) Announce(_ context.Context, line string) { w.console = append(w.console, line) }

func (w *world) Deadline(context.Context) (time.Duration, error) { return 10 * time.Minute, nil }

func (w *world) Confirmed(context.Context) error { return w.say("told init") }

func (w *world) Reboot(context.Context) error { return w.say("reboot") }

func (w *world) KernelPanic(time.Time) string { return w.panic }

func (w *world) WatchdogReset(context.Context) bool { return false }

// boot starts the machine: the selector chooses, and the daemon settles.
func (w *world) boot() (*Manager, error) {
	w.t.Helper()
	w.power()
	state, err := w.backend.Read()
	if err != nil {
		w.t.Fatal(err)
	}
	chosen, next, err := state.Attempt()
	if err != nil {
		w.t.Fatal(err)
	}
	if next != state { // the selector writes in place
		if err := w.count(next); err != nil {
			w.t.Fatal(err)
		}
	}
	w.running = chosen
	w.say("boot %s", w.version[chosen])
	m := w.manager()
	if w.boots != nil {
		w.boots(m)
	}
	if len(w.notes) > 0 {
		m.NodeSeen(w.notes)
		w.speak(m)
	}
	return m, m.trial.settle(w.t.Context())
}

// count saves a state as GRUB does: in place of the copy that counts, under the same number.
func (w *world) count(next slot.State) error {
	var copies [2][]byte
	var names [2]string
	for i := range copies {
		names[i] = filepath.Join(w.sys, [2]string{bootloader.State1, bootloader.State2}[i])
		var err error
		if copies[i], err = os.ReadFile(names[i]); err != nil {
			return err
		}
	}
	_, index, err := slot.Choose(copies[0], copies[1])
	if err != nil {
		return err
	}
	data, err := next.Encode()
	if err != nil {
		return err
	}
	return os.WriteFile(names[index], data, 0o644)
}

func (w *world) manager() *Manager {
	return New(Options{Engine: Engine{
		Running:  Running{Info: release.Info{Version: w.version[w.running], Kubernetes: "v1.36.4"}, Target: "amd64", Slot: w.running},
		Selector: cutBackend{w.backend, w}, History: w.history,
		Slots: Partitions(func(s slot.Slot, image string) (string, error) { return w.releases.partition(s, image), nil }),
		Host:  w, Services: w, Node: w, Log: slog.New(slog.DiscardHandler),
	}})
}

// arm does what the engine does at the end of an upgrade.
func (w *world) arm() {
	w.t.Helper()
	state, err := w.backend.Read()
	if err != nil {
		w.t.Fatal(err)
	}
	other := w.running.Other()
	a, err := w.history.Begin(history.Attempt{From: release.Info{Version: w.version[w.running]}, To: release.Info{Version: w.version[other]},
		Slot: other, Started: time.Now(), Armed: time.Now(), Sequence: state.Seq + 1})
	if err == nil {
		err = w.history.SetState(history.State{Attempt: a.ID, Version: w.version[other], Slot: other, Step: history.StepDrain, Sequence: state.Seq + 1, Since: time.Now()})
	}
	if err == nil {
		_, err = w.backend.Arm(other, slot.DefaultTries)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// useUpTries counts all tries of the armed slot, as if the machine had restarted in each.
func (w *world) useUpTries() {
	w.t.Helper()
	state, err := w.backend.Read()
	for range slot.DefaultTries {
		if err == nil {
			_, state, err = state.Attempt()
		}
	}
	if err == nil {
		err = w.count(state)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// ends expects the last attempt's end, nothing open, and the slots.
func (w *world) ends(verdict history.Verdict, reason history.Reason, confirmed slot.Slot) {
	w.t.Helper()
	all, err := w.history.Attempts()
	if err != nil || len(all) == 0 {
		w.t.Fatalf("attempts %v, %v", all, err)
	}
	if all[0].Verdict != verdict || all[0].Reason != reason {
		w.t.Errorf("the attempt ended %q for %q (%s); want %q for %q", all[0].Verdict, all[0].Reason, all[0].Text, verdict, reason)
	}
	if st, open, err := w.history.State(); open || err != nil {
		w.t.Errorf("still open: %v, %v", st, err)
	}
	state, err := w.backend.Read()
	if err != nil || state.Confirmed != confirmed || state.Trial != slot.None {
		w.t.Errorf("slots: %v, %v; want %s confirmed and none on trial", state, err, confirmed)
	}
	_, held, err := w.history.InQuarantine(all[0].To.Version)
	if want := verdict == history.RolledBack && reason.Quarantines(); err != nil || held != want {
		w.t.Errorf("in quarantine: %v, %v; want %v", held, err, want)
	}
}

func TestTranscripts(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*world)
		boots  int
		log    []string
		end    func(*world)
	}{
		{"confirmed", func(*world) {}, 1,
			[]string{"boot 1.1.0", "judge", "before confirm", "confirm: #3: slot b confirmed", "told init"},
			func(w *world) { w.ends(history.Confirmed, "", slot.B) }},
		{"not healthy", func(w *world) { w.healthy = false }, 2,
			[]string{"boot 1.1.0", "judge", "before roll back", "roll back: #3: slot a confirmed", "drain for 5m0s", "drained", "reboot", "boot 1.0.0", "let pods in"},
			func(w *world) { w.ends(history.RolledBack, history.Health, slot.A) }},
		{"a kernel that panics each time", func(w *world) {
			w.panic = "Kernel panic - not syncing"
			w.useUpTries()
		}, 1, []string{"boot 1.0.0", "before roll back", "roll back: #3: slot a confirmed"},
			func(w *world) { w.ends(history.RolledBack, history.Panic, slot.A) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			w.arm()
			tt.change(w)
			for range tt.boots {
				if _, err := w.boot(); err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(tt.log, w.log); diff != "" {
				t.Errorf("what happened (-want +got):\n%s", diff)
			}
			tt.end(w)
		})
	}
}

// TestSteps reads on the console and in the history what an upgrade did.
func TestSteps(t *testing.T) {
	w := newWorld(t)
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Upgrade(t.Context(), Request{}, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := w.boot(); err != nil {
		t.Fatal(err)
	}
	all, err := w.history.Attempts()
	if err != nil {
		t.Fatal(err)
	}
	var printed, kept, want []string
	for _, line := range w.console {
		if step, ok := strings.CutPrefix(line, "upgrade to 1.1.0: step "); ok {
			printed = append(printed, step[:strings.LastIndex(step, " ")])
		}
	}
	for _, s := range all[0].Steps {
		kept = append(kept, string(s.Step))
	}
	names := []string{"check", "write", "verify", "snapshot", "arm", "drain", "restart", "judge", "confirm"}
	for i, name := range names {
		want = append(want, fmt.Sprintf("%d/9 %s", i+1, name))
	}
	if diff := cmp.Diff(want, printed); diff != "" {
		t.Errorf("console (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(slices.Delete(names, 6, 7), kept); diff != "" { // the restart comes before its time is known
		t.Errorf("history (-want +got):\n%s", diff)
	}
}

// TestPowerCuts cuts the power at every step of a good and of a bad trial. The machine starts again until it has settled.
func TestPowerCuts(t *testing.T) {
	for _, healthy := range []bool{true, false} {
		whole := newWorld(t)
		whole.healthy = healthy
		whole.arm()
		for range 2 {
			if _, err := whole.boot(); err != nil {
				t.Fatal(err)
			}
		}
		for _, at := range whole.log {
			t.Run(fmt.Sprintf("healthy %v, %s", healthy, at), func(t *testing.T) {
				w := newWorld(t)
				w.healthy, w.cut = healthy, at
				w.arm()
				for range 5 {
					if _, err := w.boot(); err != nil && !errors.Is(err, errCut) {
						t.Fatal(err)
					}
				}
				if w.cut != "" {
					t.Fatalf("the power was not cut: %q", w.log)
				}
				if healthy {
					w.ends(history.Confirmed, "", slot.B)
					if !slices.Contains(w.log, "told init") {
						t.Errorf("nobody told init: %q", w.log)
					}
				} else {
					w.ends(history.RolledBack, history.Health, slot.A)
				}
			})
		}
	}
}

// TestOlderReleaseAfterConfirmation: power is cut before the confirmed release has cleared away what an older one goes back to,
// and then its slot cannot be read. The older one needs that.
func TestOlderReleaseAfterConfirmation(t *testing.T) {
	w := newWorld(t)
	w.arm()
	w.cut = "told init"
	if _, err := w.boot(); err != nil && !errors.Is(err, errCut) || w.kept == "" {
		t.Fatalf("boot: %v; want the power cut", err)
	}
	w.power()
	w.running, w.log = slot.A, nil
	if err := w.manager().trial.settle(t.Context()); err != nil {
		t.Fatal(err)
	}
	if slices.Contains(w.log, "told init") {
		t.Errorf("the older release clears away what it may need: %q", w.log)
	}
	w.ends(history.Confirmed, "", slot.B)
}

// TestRollBackOnTrial: an operator's word counts more than a verdict that comes at the same moment.
func TestRollBackOnTrial(t *testing.T) {
	w := newWorld(t)
	w.arm()
	w.boots = func(m *Manager) {
		w.meanwhile = func() {
			if _, err := m.Upgrade(t.Context(), Request{}, func(Progress) {}); !errors.Is(err, ErrBusy) {
				t.Errorf("Upgrade on trial: %v; want ErrBusy", err)
			}
			if restart, err := m.RollBack(t.Context(), "it smells"); err != nil || !restart {
				t.Errorf("RollBack = %v, %v", restart, err)
			}
		}
	}
	if _, err := w.boot(); err != nil {
		t.Fatal(err)
	}
	want := []string{"boot 1.1.0", "judge", "before roll back", "roll back: #3: slot a confirmed", "drain for 5m0s", "drained", "reboot"}
	if diff := cmp.Diff(want, w.log); diff != "" {
		t.Errorf("what happened (-want +got):\n%s", diff)
	}
	w.ends(history.RolledBack, history.Operator, slot.A)
}

func TestRollBackOfAConfirmedRelease(t *testing.T) {
	w := newWorld(t)
	w.arm()
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	restart, err := m.RollBack(t.Context(), "the till prints nothing")
	if err != nil || !restart {
		t.Fatalf("RollBack = %v, %v", restart, err)
	}
	if _, held, err := w.history.InQuarantine("1.1.0"); !held || err != nil {
		t.Errorf("1.1.0 in quarantine: %v, %v; want it held", held, err)
	}
	if _, err := w.boot(); err != nil {
		t.Fatal(err)
	}
	w.ends(history.Confirmed, "", slot.A)
	if !slices.Contains(w.log, "boot 1.0.0") {
		t.Errorf("it never ran 1.0.0: %q", w.log)
	}
	if _, err := w.manager().RollBack(t.Context(), "and back"); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "quarantine") {
		t.Errorf("RollBack once more: %v; want it refused, for 1.1.0 is in quarantine", err)
	}
}

func TestRollBackWithNothingBefore(t *testing.T) {
	w := newWorld(t)
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.RollBack(t.Context(), "why not"); !errors.Is(err, ErrRefused) {
		t.Errorf("RollBack of a fresh machine: %v; want it refused", err)
	}
}

func TestRollBackOfWhatWasOnlyArmed(t *testing.T) {
	w := newWorld(t)
	if _, err := w.boot(); err != nil {
		t.Fatal(err)
	}
	w.arm()
	m := w.manager()
	if restart, err := m.RollBack(t.Context(), "not tonight"); err != nil || restart {
		t.Fatalf("RollBack = %v, %v; want it disarmed without a restart", restart, err)
	}
	w.ends(history.Abandoned, history.Operator, slot.A)
}

// TestTrialAfterADecision: an upgrade was cancelled, and power was cut before the slot was disarmed: the machine goes back. But
// when init has armed the slot since, because the root of the confirmed one is damaged, it stays, healthy or not.
func TestTrialAfterADecision(t *testing.T) {
	for _, rescue := range []bool{false, true} {
		w := newWorld(t)
		w.healthy = !rescue
		w.arm()
		all, err := w.history.Attempts()
		if err == nil {
			err = w.history.Close(all[0].ID, history.End{Verdict: history.Abandoned, Reason: history.Operator, Text: "not today", Time: time.Now()})
		}
		want := slot.A
		if rescue {
			want = slot.B
			if _, err := w.backend.RollBack(); err != nil {
				t.Fatal(err)
			}
			state, err := w.backend.Arm(slot.B, slot.DefaultTries)
			if err != nil {
				t.Fatal(err)
			}
			report := state.Report(slot.StageServices)
			report.LastResort = true
			if err := w.backend.WriteReport(report); err != nil {
				t.Fatal(err)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := w.boot(); err != nil {
				t.Fatal(err)
			}
		}
		if state, err := w.backend.Read(); err != nil || state.Confirmed != want || state.Trial != slot.None {
			t.Errorf("armed again %v: %s, %v; want slot %s", rescue, state, err, want)
		}
	}
}

// TestDisarmedHalfway: the history says that the slot is not armed, and the boot selector that it is. The machine, which runs the
// confirmed one, disarms it, or every later upgrade would be refused.
func TestDisarmedHalfway(t *testing.T) {
	w := newWorld(t)
	w.arm()
	st, _, err := w.history.State()
	if err != nil {
		t.Fatal(err)
	}
	st.Step, st.Sequence = history.StepSnapshot, 0
	if err := w.history.SetState(st); err != nil {
		t.Fatal(err)
	}
	if err := w.manager().trial.settle(t.Context()); err != nil {
		t.Fatal(err)
	}
	if state, err := w.backend.Read(); err != nil || state.Trial != slot.None || state.Confirmed != slot.A {
		t.Errorf("slots: %s, %v; want slot a confirmed and none on trial", state, err)
	}
}

// TestRecovered: a slot whose root could not be read once, and which runs, has nothing against it any more.
func TestRecovered(t *testing.T) {
	w := newWorld(t)
	if err := w.backend.WriteReport(slot.Report{Slot: slot.A, Stage: slot.StageEarly, Phase: "root", Error: "a bad contact"}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.boot(); err != nil {
		t.Fatal(err)
	}
	if r, err := w.backend.Report(); err != nil || r.Phase != "" {
		t.Errorf("report %s, %v; want no failed phase", r, err)
	}
}
