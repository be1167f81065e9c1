package runner

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/sweep"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

const (
	// shopServer is a whole machine. In emulation its node takes minutes to be Ready.
	shopServer = "cairn: {upgrade: {source: %s}, health: {settle: 10s, deadline: 30m}}\n"
	// shortPower is how long the power stays on in a shop where it is cut again and again. It counts from when the boot
	// selector starts a slot, because the selector alone can take longer than that on a busy host.
	shortPower = 15 * time.Second
)

// command runs a command line once cairnd answers.
func command(t *testing.T, m *VM, line string) {
	t.Helper()
	upgradesOf(t, m)
	does(t, m, line)
}

// expect waits for lines on the console, one after the other.
func expect(t *testing.T, m *VM, lines ...string) {
	t.Helper()
	from := 0
	for _, pattern := range lines {
		_, n, err := m.Console().Wait(within(t, trialLimit), regexp.MustCompile(pattern), from)
		if err != nil {
			t.Fatal(err)
		}
		from = n + 1
	}
}

// TestVMSweep is the sample of the power-cut sweep in the gate: it judges all power cuts of what an upgrade writes to the disk of
// the real image. The tests named TestSweep… are the whole.
func TestVMSweep(t *testing.T) {
	lane.Gate(t, lane.VM)
	r := sample(t)
	t.Run("judged", r.judge)
	t.Run("wrong orders", r.testWrongOrders)
}

// TestVMSweepBoots boots a few of the states that TestVMSweep judges.
func TestVMSweepBoots(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	sample(t).boot(t, 5)
}

// TestSweepConfirmed sweeps an upgrade that stays, and the way back from it by command.
func TestSweepConfirmed(t *testing.T) {
	lane.Release(t, 55, lane.VM)
	r := record(t, "confirmed", shopServer, inQEMU(func(t *testing.T, s shop) {
		expect(t, s.VM, `node .* Ready after`)
		command(t, s.VM, "cairnctl upgrade")
		expect(t, s.VM, `slot b \(trial\)`, `version `+regexp.QuoteMeta(nextVersion)+` is confirmed`, `shim and GRUB are renewed`)
		command(t, s.VM, "cairnctl rollback --reason 'a test'")
		expect(t, s.VM, `slot b \(trial\)`, `slot a \(trial\)`, `version `+regexp.QuoteMeta(s.built.Release.Version)+` is confirmed`)
	}))
	t.Run("judged", r.judge)
	t.Run("wrong orders", r.testWrongOrders)
	t.Run("booted", func(t *testing.T) { r.boot(t, 60) })
}

// TestSweepGivenUp sweeps an upgrade to a release that does not become healthy, so that the machine goes back by itself.
func TestSweepGivenUp(t *testing.T) {
	lane.Release(t, 35, lane.VM)
	r := record(t, "given-up", lonelyAgent, inQEMU(func(t *testing.T, s shop) {
		command(t, s.VM, "cairnctl upgrade")
		expect(t, s.VM, `slot a \(confirmed\)`, `slot b \(trial\)`, `failed its trial`, `slot a \(confirmed\)`)
	}))
	t.Run("judged", r.judge)
	t.Run("wrong orders", r.testWrongOrders)
	t.Run("booted", func(t *testing.T) { r.boot(t, 50) })
}

// testWrongOrders changes the order of what was written, and expects the sweep to find that this would brick a shop.
func (r *recording) testWrongOrders(t *testing.T) {
	from, to := r.phase(t, "slot b: root")
	armed, after := r.phase(t, "slot b is armed")
	e := r.Entries
	flush := func(e sweep.Entry) bool { return e.Flags&sweep.Flush != 0 && e.Count == 0 }
	for name, entries := range map[string][]sweep.Entry{
		"armed before the root is written": slices.Concat(e[:from], e[to:after], e[from:to], e[after:]),
		"armed before the root is flushed": slices.Concat(e[:from], e[to:armed], slices.DeleteFunc(slices.Clone(e[from:to]), flush), e[armed:]),
	} {
		t.Run(name, func(t *testing.T) {
			wrong, o := r.Recording, r.o
			wrong.Entries, wrong.Phases = entries, nil
			o.Torn, o.Samples = 1, 64 // one bad state is enough
			report, err := sweep.Sweep(t.Context(), wrong, o)
			if err != nil {
				t.Fatal(err)
			}
			if report.Bad() == 0 {
				t.Fatalf("not caught:\n%s", report)
			}
			t.Logf("caught: %d of %d states; %s", report.Bad(), report.Total().States, report.Failures[0])
		})
	}
}

// TestSweepKilled pulls the plug at 30 random moments of upgrades, each as soon as the one before has failed: while they
// are fetched and written, when they are armed, during the trial, and on the way back; how far each comes depends on this
// machine's speed. Every start comes to a version without a hand.
func TestSweepKilled(t *testing.T) {
	lane.Release(t, 45, lane.VM)
	for seed := range uint64(2) {
		t.Run(fmt.Sprintf("machine %d", seed+1), func(t *testing.T) {
			t.Parallel()
			testKilled(t, rand.New(rand.NewPCG(seed, 5)), 15)
		})
	}
}

func testKilled(t *testing.T, rng *rand.Rand, cuts int) {
	s, _ := newShop(t, lonelyAgent)
	var slots strings.Builder
	begin := time.Now()
	for cut := 0; cut < cuts || !strings.Contains(slots.String(), "b"); cut++ {
		limit := 90 * time.Second
		if cut >= cuts { // no trial was seen yet
			limit = trialLimit
		}
		if cut > cuts+5 {
			t.Fatalf("no trial has begun; the slots that started: %s", slots.String())
		}
		now, doing := s.untilCut(t, time.Duration(rng.Int64N(int64(limit))))
		t.Logf("cut %d, %.0f s after power-on, slot %s: %s", cut+1, time.Since(s.PowerOn()).Seconds(), now, doing)
		if strings.HasSuffix(slots.String(), "b") && now == "a" {
			// The next upgrade shall write all of the slot again.
			if err := imagefile.WriteAt(s.Disk(), partition.RootB, make([]byte, 128<<20), 0); err != nil {
				t.Fatal(err)
			}
		}
		slots.WriteString(now)
	}
	power(t, s.VM)
	st := awaitUpgrades(t, s, "no upgrade is open", func(st upgradeStatus) error {
		return unless(st.Slot == slot.A && st.Trial == "" && st.Doing == "" && st.Problem == "", "slot %s: %q, %q", st.Slot, st.Doing, st.Problem)
	})
	t.Logf("%d power cuts in %.0f s; the slots that started: %s; at last %s", slots.Len(), time.Since(begin).Seconds(), slots.String(), st.Last.Describe())
}

// untilCut starts the machine, has it upgrade, and pulls the plug. It returns the slot that started, and what the machine
// last said that it was doing. wait counts from the end of the upgrade's check, which leaves the slots as they are, and which may take
// an emulated machine minutes.
func (s shop) untilCut(t *testing.T, wait time.Duration) (started, doing string) {
	t.Helper()
	power(t, s.VM)
	line, _, err := s.Console().Wait(within(t, bootLimit), runs, 0)
	must(t, err)
	var last upgradeStatus
	must(t, pollSlowly(within(t, trialLimit), "an upgrade is past its check", func(ctx context.Context) error {
		if last, err = s.keepUpgrading(ctx); err != nil {
			return err
		}
		pastCheck := last.Progress != nil && last.Progress.Step != history.StepCheck
		return unless(pastCheck || last.Trial != "", "%q, %q", last.Doing, last.Problem)
	}))
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	_ = retry.Poll(ctx, time.Second, func(ctx context.Context) bool { // it ends with ctx
		if st, err := s.keepUpgrading(ctx); err == nil {
			last = st
		}
		return false
	})
	must(t, s.Kill())
	if doing = last.Doing; last.Progress != nil {
		doing += ", " + last.Progress.String()
	}
	return runs.FindStringSubmatch(line.Text)[2], doing
}

// keepUpgrading returns the machine's status, and starts an upgrade if none is under way.
func (s shop) keepUpgrading(ctx context.Context) (upgradeStatus, error) {
	st, err := askUpgrades(ctx, s.VM)
	if err == nil && st.Doing == "" && st.Trial == "" {
		_, err = s.Run(ctx, "cairnctl upgrade quarantine --clear "+nextVersion+"; cairnctl upgrade >/dev/null 2>&1 &")
	}
	return st, err
}

// TestSweepShortPower cuts the power of a machine early in each of its first 30 boots. Its slot is confirmed and must go on to boot.
func TestSweepShortPower(t *testing.T) {
	lane.Release(t, 15, lane.VM)
	t.Parallel()
	m := newTestVM(t, builtImage(t), VMOptions{Config: fmt.Appendf(nil, lonelyAgent, "http://10.0.2.2:1")})
	slots := shortBoots(t, m, 30)
	if want := strings.Repeat("a", 30); slots != want {
		t.Errorf("slots %s were started; want %s", slots, want)
	}
	power(t, m)
	expect(t, m, `slot a \(confirmed\)`)
	t.Logf("30 power cuts, each %v after the slot was started, and slot a is confirmed still", shortPower)
}

// TestSweepShortTrial does the same to a machine with an upgrade on trial, which must end that: the tries run out.
func TestSweepShortTrial(t *testing.T) {
	lane.Release(t, 6, lane.VM)
	t.Parallel()
	s, _ := newShop(t, lonelyAgent)
	power(t, s.VM)
	command(t, s.VM, "cairnctl upgrade --no-reboot")
	if err := s.Kill(); err != nil {
		t.Fatal(err)
	}
	if slots, want := shortBoots(t, s.VM, 8), "bbbaaaaa"; slots != want {
		t.Errorf("slots %s were started; want %s", slots, want)
	}
	power(t, s.VM)
	st := awaitRollback(t, s, nextVersion, slot.A)
	t.Logf("after 8 power cuts it says: %s", st.Last.Describe())
}

// starting is what the boot selector says of the slot that it starts.
var starting = regexp.MustCompile(`cairn: starting slot ([ab])`)

// shortBoots starts the machine n times for shortPower, and returns the slots that started.
func shortBoots(t *testing.T, m *VM, n int) string {
	t.Helper()
	var slots strings.Builder
	for range n {
		if err := m.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		line, _, err := m.Console().Wait(within(t, bootLimit), starting, 0)
		if err != nil {
			t.Fatal(errors.Join(err, m.Kill()))
		}
		time.Sleep(shortPower)
		must(t, m.Kill())
		slots.WriteString(starting.FindStringSubmatch(line.Text)[1])
	}
	return slots.String()
}
