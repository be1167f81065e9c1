package runner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/releasedir"
	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

// upgradePace is by how much the clock of an emulated machine that upgrades is slowed, so that its deadlines are those of a
// real one.
const upgradePace = 5

// busyPace is by how much the clock of a busy emulated machine is slowed, so that its control plane meets its deadlines.
const busyPace = 3

// trialLimit bounds a trial in emulation: a boot to Ready, and the settling.
const trialLimit = 20 * time.Minute

// releases is a release directory on a web server of this machine.
type releases struct {
	dir  string
	url  string // as a guest reaches it
	sent atomic.Int64
	keys *signing.Keys
}

// newReleases serves these releases, the oldest first.
func newReleases(t *testing.T, all ...*image.Output) *releases {
	t.Helper()
	c, err := cache.Open("")
	if err != nil {
		t.Fatal(err)
	}
	r := &releases{dir: filepath.Join(t.TempDir(), "release")}
	if r.keys, _, err = releasedir.DevelopmentKeys(c); err != nil {
		t.Fatal(err)
	}
	files := http.FileServer(http.Dir(r.dir))
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		files.ServeHTTP(&countingWriter{w, &r.sent}, req)
	}))
	server.Listener.Close() // of the loopback, which machines in namespaces do not reach
	if server.Listener, err = net.Listen("tcp4", ":0"); err != nil {
		t.Fatal(err)
	}
	server.Start()
	t.Cleanup(server.Close)
	_, port, _ := strings.Cut(strings.TrimPrefix(server.URL, "http://"), ":")
	r.url = "http://10.0.2.2:" + port // QEMU's name for this machine
	for _, o := range all {
		t.Logf("%s", r.add(t, o))
	}
	return r
}

// countingWriter counts what was sent.
type countingWriter struct {
	http.ResponseWriter
	sent *atomic.Int64
}

func (w *countingWriter) Write(b []byte) (int, error) {
	w.sent.Add(int64(len(b)))
	return w.ResponseWriter.Write(b)
}

// add puts a release into the directory, as the newest of its channel.
func (r *releases) add(t *testing.T, o *image.Output) *releasedir.Report {
	t.Helper()
	ctx := progress.NewContext(t.Context(), progress.New(t.Output()))
	report, err := releasedir.Write(ctx, releasedir.Options{
		Dir: r.dir, Target: o.Target.Name, Info: o.Release, Boot: o.Boot, Root: o.Root, RootHash: o.RootHash, RootBlocks: o.RootBlocks,
		Tree: o.Tree, Channel: "stable", Keys: r.keys, Now: time.Now(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func vary(t *testing.T, built *image.Output, v variant.Variant) *image.Output {
	t.Helper()
	out, err := variant.Make(progress.NewContext(t.Context(), progress.New(t.Output())), built, v, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// upgrader is a machine that upgrades from a release directory.
type upgrader struct {
	*VM
	api *Cluster
}

func newUpgrader(t *testing.T, built *image.Output, r *releases, firmware vm.Firmware) *upgrader {
	t.Helper()
	pace := newPace(t, upgradePace)
	m := newTestVM(t, built, VMOptions{Pace: pace, Firmware: firmware, Config: fmt.Appendf(nil,
		"cairn: {upgrade: {source: %s}, health: {settle: 10s, deadline: %s}}\n", r.url, 5*time.Minute)})
	power(t, m)
	api, err := Access(within(t, bootLimit), m, built, m.o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	u := &upgrader{m, api}
	if err := api.WaitNodeReady(within(t, bootLimit), m.Name()); err != nil {
		t.Fatal(err)
	}
	return u
}

// upgradeStatus is what a machine says of its upgrades.
type upgradeStatus = upgrade.Status

func (u *upgrader) ask(ctx context.Context) (upgradeStatus, error) { return askUpgrades(ctx, u.VM) }

func askUpgrades(ctx context.Context, m Machine) (upgradeStatus, error) {
	var st upgradeStatus
	out, err := m.Run(ctx, "cairnctl upgrade status --output json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &st)
	}
	if err != nil {
		return st, fmt.Errorf("cairnctl upgrade status: %w: %s", err, out)
	}
	return st, nil
}

// status is what the machine says now.
func (u *upgrader) status(ctx context.Context, t *testing.T) upgradeStatus {
	t.Helper()
	st, err := u.ask(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// says waits for a line on the console, of those after from.
func (m *VM) says(t *testing.T, pattern string, from int, limit time.Duration) (line Line, next int) {
	t.Helper()
	line, next, err := m.Console().Wait(within(t, limit), regexp.MustCompile(pattern), from)
	if err != nil {
		t.Fatal(err)
	}
	return line, next
}

// TestVMUpgrade brings version 2 to a machine that serves a page, by each firmware, and goes back from it by command.
func TestVMUpgrade(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "pkg/upgrade", "pkg/boot/slot", "pkg/boot/bootloader")
	built := builtImage(t)
	r := newReleases(t, built, vary(t, built, variant.Variant{Version: "0.2.0"}))
	for _, firmware := range vm.Firmwares(built.Target) {
		t.Run(string(firmware), func(t *testing.T) { testUpgrade(t, built, r, firmware) })
	}
}

func testUpgrade(t *testing.T, built *image.Output, r *releases, firmware vm.Firmware) {
	u := newUpgrader(t, built, r, firmware)
	check(within(t, bootLimit), t, u, built, u.o.Dir)
	u.testThereAndBack(t, built, r)
}

// testThereAndBack upgrades a machine that serves its page to version 0.2.0, and rolls it back by command.
func (u *upgrader) testThereAndBack(t *testing.T, built *image.Output, r *releases) {
	before, from, begin := r.sent.Load(), u.Console().Len(), time.Now()
	out, err := u.Run(within(t, trialLimit), "cairnctl upgrade")
	if err != nil {
		t.Fatalf("cairnctl upgrade: %v\n%s", err, out)
	}
	t.Logf("written and armed after %.1f s, %.1f MB sent: %s", time.Since(begin).Seconds(), float64(r.sent.Load()-before)/1e6, out)
	u.stays(t, built, "0.2.0", slot.B, from)

	from = u.Console().Len()
	if out, err := u.Run(within(t, trialLimit), "cairnctl rollback --reason 'a test'"); err != nil {
		t.Fatalf("cairnctl rollback: %v\n%s", err, out)
	}
	u.stays(t, built, built.Release.Version, slot.A, from)
	matches(t, "the logs of the release that was left", does(t, u.VM, "cairnctl logs init --previous 2>&1; cairnctl logs kernel --previous"),
		`Kept by Cairn 0\.2\.0, slot b`, `Z shutting down: reboot`, `\d\] cairn: shutting down: reboot`)
	st := u.status(within(t, trialLimit), t)
	if len(st.Held) != 1 || st.Held[0].Version != "0.2.0" || st.Held[0].Reason != history.Operator {
		t.Errorf("in quarantine: %+v; want 0.2.0 for the operator's word", st.Held)
	}
	if out, err := u.Run(within(t, trialLimit), "cairnctl upgrade"); err == nil || !strings.Contains(err.Error(), "quarantine") {
		t.Errorf("cairnctl upgrade to what is in quarantine: %v\n%s", err, out)
	}
}

// stays expects the machine to restart into version, to confirm it, and to serve its page again.
func (u *upgrader) stays(t *testing.T, built *image.Output, version string, s slot.Slot, from int) {
	t.Helper()
	down, from := u.says(t, `shutting down: reboot`, from, trialLimit)
	_, from = u.says(t, `Cairn `+regexp.QuoteMeta(version)+`, node .*slot `+string(s)+` \(trial\)`, from, trialLimit)
	ready, _ := u.says(t, `node .* Ready after`, from, trialLimit)
	confirmed, _ := u.says(t, `version `+regexp.QuoteMeta(version)+` is confirmed`, from, trialLimit)
	t.Logf("%s: %.1f s without the node, confirmed %.1f s after the restart began", version,
		ready.At.Sub(down.At).Seconds(), confirmed.At.Sub(down.At).Seconds())
	check(within(t, bootLimit), t, u, built, u.o.Dir)
	st := u.status(within(t, trialLimit), t)
	if st.Running.Version != version || st.Slot != s || st.Confirmed != s || st.Trial != "" || st.Last == nil || st.Last.Verdict != history.Confirmed {
		t.Errorf("status %+v, last %+v; want %s confirmed in slot %s", st, st.Last, version, s)
	}
}

// TestVMDamagedSlot damages the confirmed slot of a machine: first its root, then its kernel. The release in the other slot
// starts, and an upgrade writes the damaged one anew. The machine is an agent without a server, which is never healthy.
func TestVMDamagedSlot(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "images", "pkg/build/grub")
	built := builtImage(t)
	r := newReleases(t, built, vary(t, built, variant.Variant{Version: nextVersion}))
	m := newTestVM(t, built, VMOptions{Config: fmt.Appendf(nil, lonelyAgent, r.url)})
	u := &upgrader{VM: m}
	restart := func() {
		t.Helper()
		if err := m.Kill(); err != nil {
			t.Fatal(err)
		}
		power(t, m)
	}
	damage := func(write func(image string) error) {
		t.Helper()
		if err := errors.Join(m.Kill(), write(m.Disk())); err != nil {
			t.Fatal(err)
		}
		power(t, m)
	}
	power(t, m)
	command(t, m, "cairnctl upgrade --prepare --to "+nextVersion)

	damage(func(image string) error { return imagefile.WriteAt(image, partition.RootA, make([]byte, 512), 1024) }) // the superblock
	expect(t, m, `CAIRN CANNOT START`)
	restart() // once may be a bad contact
	expect(t, m, `The release in slot b is tried next`, `slot b \(trial\)`, `is not healthy, but cannot be rolled back: slot a is damaged`)
	u.await(t, trialLimit, "slot b is confirmed", func(st upgradeStatus) error {
		return unless(st.Slot == slot.B && st.Confirmed == slot.B && st.Trial == "" && st.Doing == "", "%+v", st)
	})
	command(t, m, "cairnctl upgrade --no-reboot --to "+built.Release.Version+" && cairnctl upgrade cancel")

	damage(func(image string) error { // a worn sector of the kernel
		kernel, err := imagefile.ReadFile(image, partition.BootB, "vmlinuz")
		if err != nil {
			return err
		}
		clear(kernel[len(kernel)/2:][:512])
		return imagefile.Put(image, partition.BootB, map[string][]byte{"vmlinuz": kernel})
	})
	expect(t, m, `slot b is damaged`, `slot a \(unknown\)`)
	st := u.await(t, trialLimit, "slot a runs", func(st upgradeStatus) error { return unless(st.Doing == "", "%s", st.Doing) })
	if st.Slot != slot.A || !st.Stray || st.Confirmed != slot.B {
		t.Errorf("status %+v; want slot a in place of slot b", st)
	}
	command(t, m, "cairnctl upgrade --no-reboot --to "+nextVersion)
	if st := u.status(within(t, time.Minute), t); st.Confirmed != slot.A || st.Trial != slot.B || st.Stray {
		t.Errorf("status %+v; want slot b, written anew, on trial beside slot a", st)
	}
}
