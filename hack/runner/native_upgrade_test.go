package runner

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/store/etcdtest"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// slots are the boot disk of a machine in namespaces, and its boot selector. A slot's root is mounted from what is in its
// partition, as a machine does.
type slots struct {
	disk string
	root string // where the running slot's is mounted; "" before the first start
}

// newSlots is the disk of a machine that was flashed with built.
func newSlots(t *testing.T, built *image.Output) *slots {
	t.Helper()
	s := &slots{disk: t.TempDir()}
	t.Cleanup(func() {
		if err := s.unmount(context.Background()); err != nil {
			t.Error(err)
		}
	})
	for name, from := range map[string]string{partition.BootA: built.Boot, partition.RootA: built.Root, partition.BootB: "", partition.RootB: ""} {
		if err := s.write(name, from); err != nil {
			t.Fatal(err)
		}
	}
	dir := bootloader.Dir{Path: filepath.Join(s.disk, partition.System)}
	if err := os.MkdirAll(filepath.Join(dir.Path, "cairn"), 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := bootloader.New(dir).Repair(slot.A); err != nil {
		t.Fatal(err)
	}
	return s
}

// write fills a partition with an image, if any; what it does not fill takes no space.
func (s *slots) write(name, from string) error {
	p, _ := partition.Find(partition.Table(false), name)
	to, err := os.Create(filepath.Join(s.disk, name))
	if err != nil {
		return err
	}
	defer to.Close()
	if from != "" {
		image, err := os.Open(from)
		if err != nil {
			return err
		}
		defer image.Close()
		if _, err := io.Copy(to, image); err != nil {
			return err
		}
	}
	return to.Truncate(p.Size)
}

// boot is what the boot selector does: it chooses the slot, and counts a try before it starts that.
func (s *slots) boot(ctx context.Context, o *NativeOptions) error {
	dir := bootloader.Dir{Path: filepath.Join(s.disk, partition.System)}
	chosen := slot.None
	err := dir.Do(true, func() error {
		var copies [2][]byte
		for i, name := range []string{bootloader.State1, bootloader.State2} {
			var err error
			if copies[i], err = dir.Read(name); err != nil {
				return err
			}
		}
		state, index, err := slot.Choose(copies[0], copies[1])
		if err != nil {
			return err
		}
		if state.Trial != slot.None && state.Tries == 0 {
			chosen = state.Confirmed
			return nil
		}
		if chosen, state, err = state.Attempt(); err != nil {
			return err
		}
		data, err := state.Encode()
		if err != nil {
			return err
		}
		return dir.Overwrite([]string{bootloader.State1, bootloader.State2}[index], data)
	})
	if err != nil {
		return fmt.Errorf("boot selector of %s: %w", o.Name, err)
	}
	if err := s.unmount(ctx); err != nil {
		return err
	}
	part := map[slot.Slot]string{slot.A: partition.RootA, slot.B: partition.RootB}[chosen]
	s.root = filepath.Join(s.disk, "root")
	if err := os.MkdirAll(s.root, 0o755); err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "mount", "-t", "erofs", "-o", "ro,loop", filepath.Join(s.disk, part), s.root).CombinedOutput(); err != nil {
		s.root = ""
		return fmt.Errorf("mount slot %s of %s: %w: %s", chosen, o.Name, err, out)
	}
	cmdline, err := s.cmdline(ctx, chosen)
	if err != nil {
		return err
	}
	o.Root, o.Disk, o.Cmdline = s.root, s.disk, "cairn.slot="+string(chosen)+" "+cmdline
	info, err := release.Load(filepath.Join(s.root, release.Path))
	o.WritableRoot = info.Version == olderVersion // in namespaces its init writes to the root's /etc
	return err
}

// cmdline returns the kernel arguments that came with the release in a slot.
func (s *slots) cmdline(ctx context.Context, of slot.Slot) (string, error) {
	part := partition.BootA
	if of == slot.B {
		part = partition.BootB
	}
	block, err := child.Output(exec.CommandContext(ctx, "mtype", "-i", filepath.Join(s.disk, part), "::slot.env"))
	if err != nil {
		return "", err
	}
	vars, err := slot.DecodeBlock([]byte(block))
	return vars["cmdline"], err
}

func (s *slots) unmount(ctx context.Context) error {
	if s.root == "" {
		return nil
	}
	if out, err := exec.CommandContext(ctx, "umount", s.root).CombinedOutput(); err != nil {
		return fmt.Errorf("unmount %s: %w: %s", s.root, err, out)
	}
	s.root = ""
	return nil
}

// upgrades gives a machine two slots, the first with what was built, and further entries of the configuration's key cairn.
func (s *fleetSpec) upgrades(t *testing.T, built *image.Output, further string) {
	t.Helper()
	s.slots = newSlots(t, built)
	s.config = strings.TrimSuffix(strings.TrimSpace(s.config), "}") + ", " + further + "}\n"
}

// exitReboot is how the init of a machine in namespaces says that it wants to be started again.
const exitReboot = 3

// keepOn starts machines again that restart, until the test ends. Without names those are all.
func (f *fleet) keepOn(names ...string) {
	ctx := f.t.Context() // over before the cleanups
	var all sync.WaitGroup
	f.t.Cleanup(all.Wait)
	if len(names) == 0 {
		names = slices.Collect(maps.Keys(f.specs))
	}
	for _, name := range names {
		m := f.machine(name)
		all.Go(func() {
			for {
				exit, err := m.node.Wait(ctx)
				if ctx.Err() != nil {
					return
				}
				if err != nil || exit.Code != exitReboot {
					f.t.Errorf("%s ended with %+v, %v; want it to restart", name, exit, err)
					return
				}
				f.mu.Lock()
				spec := f.specs[name]
				f.mu.Unlock()
				if m, err = f.start(context.WithoutCancel(ctx), spec); err != nil {
					f.t.Errorf("start %s: %v", name, err)
					return
				}
			}
		})
	}
}

// newUpgradingFleet starts three servers and two agents from slots with built; see fleetSpec.upgrades for further.
func newUpgradingFleet(t *testing.T, built *image.Output, further string) *fleet {
	t.Helper()
	specs := []fleetSpec{
		first("shop-1", "10.88.0.11"), server("shop-2", "10.88.0.12", firstURL), server("shop-3", "10.88.0.13", firstURL),
		agent("till-1", "10.88.0.21", firstURL), agent("till-2", "10.88.0.22", firstURL),
	}
	for i := range specs {
		specs[i].upgrades(t, built, further)
	}
	f := newFleet(t, specs...)
	f.startAll()
	f.keepOn()
	begun := within(t, 8*time.Minute)
	waitReady(begun, t, f.access(begun, t, "shop-1"), "shop-1", "shop-2", "shop-3", "till-1", "till-2")
	f.waitVoters(begun, t, "shop-1", "shop-1", "shop-2", "shop-3")
	return f
}

// TestNativeTrial takes a server through a trial that fails, an upgrade that stays, and a rollback by command. It serves its page
// after each.
func TestNativeTrial(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	built := builtImage(t)
	r := newBridgeReleases(t, vary(t, built, variant.Variant{Version: nextVersion}))
	spec := first("kiosk", "10.88.0.91")
	spec.upgrades(t, built, fmt.Sprintf("upgrade: {source: %q}, health: {settle: 5s}", r.url))
	f := newFleet(t, spec)
	f.startAll()
	f.keepOn()
	m := f.at(spec.name)
	serves := func() { t.Helper(); check(within(t, patience(m)), t, f.machine(spec.name), built, t.TempDir()) }
	serves()
	failTrial(t, m, nextVersion)
	serves()
	upgradeTo(t, m, nextVersion)
	serves()
	rollBackTo(t, m, built.Release.Version)
	serves()
}

// TestNativeUpgrade upgrades three servers and two agents while a client writes and a Deployment has a disruption budget;
// then a version that no server finds healthy stops at the first one.
func TestNativeUpgrade(t *testing.T) {
	lane.Long(t, 14, lane.Native)
	built := builtImage(t)
	r := newBridgeReleases(t, built, vary(t, built, variant.Variant{Version: "0.2.0"}), vary(t, built, variant.Variant{Version: "0.3.0"}))
	f := newUpgradingFleet(t, built, fmt.Sprintf(
		`upgrade: {source: %q}, health: {settle: 10s, deadline: 10m, probes: [{name: sick, exec: [/bin/sh, -c, "test ! -e /var/lib/sick"]}]}`, r.url))
	t.Run("all", func(t *testing.T) {
		ctx := within(t, 40*time.Minute)
		f.servers(ctx, t).testRollOut(ctx, t, f.machine("shop-1"), "0.2.0")
	})
	t.Run("stops", func(t *testing.T) { testUpgradeStops(t, f) })
}

// servers returns clients of all servers.
func (f *fleet) servers(ctx context.Context, t *testing.T) (all servers) {
	for _, name := range []string{"shop-1", "shop-2", "shop-3"} {
		all.all = append(all.all, f.door(ctx, t, name).Cluster)
	}
	return all
}

func testUpgradeStops(t *testing.T, f *fleet) {
	ctx := within(t, 30*time.Minute)
	all := f.servers(ctx, t)
	for _, name := range []string{"shop-1", "shop-2", "shop-3"} {
		f.run(ctx, t, name, "touch /var/lib/sick")
		f.mu.Lock()
		spec := f.specs[name]
		spec.config = strings.Replace(spec.config, "deadline: 10m", "deadline: 3m", 1) // no need to wait for what cannot be
		f.specs[name] = spec
		f.mu.Unlock()
	}
	f.run(ctx, t, "shop-1", `kubectl patch upgrade all --type merge -p '{"spec":{"version":"0.3.0"}}'`)
	where := all.awaitUpgrade(ctx, t, "Failed")
	if !strings.Contains(where, "Failed: shop-") || strings.Contains(where, "Done") {
		t.Errorf("nodes are %q; want one failed and no other one upgraded", where)
	}
	for name := range f.specs {
		st, err := machineStatus(ctx, f.machine(name))
		if err != nil || st.Release.Version != "0.2.0" {
			t.Errorf("%s runs %s, %v; want 0.2.0", name, st.Release.Version, err)
		}
	}
}

// TestNativeTrialWithoutQuorum cuts off the other servers while a server has a version on trial. It cannot know whose fault it is
// that the store has no quorum, and goes back; with the others it is whole again.
func TestNativeTrialWithoutQuorum(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	built := builtImage(t)
	r := newBridgeReleases(t, vary(t, built, variant.Variant{Version: nextVersion}))
	specs := []fleetSpec{first("shop-1", "10.88.0.11"), server("shop-2", "10.88.0.12", firstURL), server("shop-3", "10.88.0.13", firstURL)}
	for i := range specs {
		specs[i].upgrades(t, built, fmt.Sprintf("upgrade: {source: %q}, health: {settle: 40s, deadline: 2m}", r.url))
	}
	f := newFleet(t, specs...)
	f.startAll()
	f.keepOn()
	ctx := within(t, 12*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "shop-1"), "shop-1", "shop-2", "shop-3")
	f.waitVoters(ctx, t, "shop-1", "shop-1", "shop-2", "shop-3")

	f.run(ctx, t, "shop-2", "cairnctl upgrade")
	awaitUpgrades(t, f.at("shop-2"), "it is on trial", func(st upgradeStatus) error { return unless(st.Slot == slot.B, "it runs slot %s", st.Slot) })
	others := []string{"shop-1", "shop-3"}
	for _, name := range others {
		if err := f.machine(name).node.Link().Cut(); err != nil {
			t.Fatal(err)
		}
	}
	st := awaitRollback(t, f.at("shop-2"), nextVersion, slot.A)
	t.Logf("shop-2 says: %s", st.Last.Describe())
	noQuorum := func(e history.Evidence) bool { return e.Check == "store" && !e.OK }
	if st.Last.Reason != history.Health || !slices.ContainsFunc(st.Last.Evidence, noQuorum) {
		t.Errorf("kept: %+v; want a rollback because the store had no quorum", st.Last)
	}
	matches(t, "the logs of the failed trial", f.run(ctx, t, "shop-2", "cairnctl logs init --previous 2>&1"),
		`Kept by Cairn `+nextVersion+`, slot b \(trial\)`, `shutting down: reboot`)
	wantHeld(t, st, nextVersion, history.Health)
	for _, name := range others {
		if err := f.machine(name).node.Link().Repair(); err != nil {
			t.Fatal(err)
		}
	}
	f.waitVoters(ctx, t, "shop-2", "shop-1", "shop-2", "shop-3")
	waitReady(ctx, t, f.access(ctx, t, "shop-2"), "shop-1", "shop-2", "shop-3")
}

// TestNativeExternalUpgrade upgrades a server whose Kubernetes keeps its state in an etcd elsewhere.
func TestNativeExternalUpgrade(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	built := builtImage(t)
	r := newBridgeReleases(t, vary(t, built, variant.Variant{Version: nextVersion}))
	etcdtest.Start(t, t.TempDir(), func(cfg *embed.Config) {
		cfg.ListenClientUrls = []url.URL{{Scheme: "http", Host: "0.0.0.0:12379"}}
		cfg.AdvertiseClientUrls = []url.URL{{Scheme: "http", Host: "10.88.0.1:12379"}}
	})
	spec := first("shop-1", "10.88.0.11")
	spec.upgrades(t, built, fmt.Sprintf("datastore: {endpoint: 'http://10.88.0.1:12379'}, upgrade: {source: %q}, health: {settle: 10s, deadline: 3m}", r.url))
	f := newFleet(t, spec)
	f.startAll()
	f.keepOn()
	ctx := within(t, 8*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "shop-1"), "shop-1")
	upgradeTo(t, f.at("shop-1"), nextVersion)
	waitReady(ctx, t, f.access(ctx, t, "shop-1"), "shop-1")
}
