package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/bootloader/selector"
	"github.com/cairn-os/cairn/hack/sweep"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
)

const (
	// lonelyAgent is a machine that boots, upgrades and judges itself as any other, and costs little: its server never
	// answers, so it runs no pods, and no release becomes healthy on it.
	lonelyAgent = "cairn: {role: agent, server_url: 'https://10.0.2.2:1', token: none, upgrade: {source: %s}, health: {settle: 5s, deadline: 1m}}\n"
	// nextVersion is what the machines of the sweep upgrade to.
	nextVersion = "0.2.0"
)

// runs is what init says when it has started the services.
var runs = regexp.MustCompile(`Cairn (\S+), node \S+, slot ([ab]) \((\w+)\)`)

// recording is an upgrade of a whole machine: its disk before, and all that was written to it since.
type recording struct {
	dir string
	sweep.Recording
	o sweep.Options
}

// The files of a recording's folder, beside <slot>.boot and <slot>.root: the images of what each slot holds.
const (
	baseFile     = "base.img"
	writesFile   = "writes.log"
	versionsFile = "versions.json"
)

// shop is a machine that is about to be recorded: it has a release directory with the next version.
type shop struct {
	*VM
	built    *image.Output
	releases *releases
	log      string // where the writes to its disk go
}

// record makes a machine with the configuration config, where %s stands for the release directory, and calls upgrade, which
// records all writes to its disk. With CAIRN_RECORDING=DIR the recording is kept in DIR/name, and one that is there is
// taken instead of a new one: a state that failed can be looked at again.
func record(t *testing.T, name, config string, upgrade func(t *testing.T, s shop)) *recording {
	t.Helper()
	dir := filepath.Join(cmp.Or(os.Getenv("CAIRN_RECORDING"), t.TempDir()), name)
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		makeRecording(t, dir, config, upgrade)
	}
	return openRecording(t, dir)
}

func makeRecording(t *testing.T, dir, config string, upgrade func(t *testing.T, s shop)) {
	t.Helper()
	s, next := newShop(t, config)
	unfinished := dir + ".new"
	s.log = filepath.Join(unfinished, writesFile)
	if err := errors.Join(os.RemoveAll(unfinished), os.MkdirAll(unfinished, 0o755)); err != nil {
		t.Fatal(err)
	}
	keep(t, unfinished, s.VM, s.built, next)
	begin := time.Now()
	upgrade(t, s)
	t.Logf("recorded in %.0f s", time.Since(begin).Seconds())
	if err := os.Rename(unfinished, dir); err != nil {
		t.Fatal(err)
	}
}

// keep copies all of a recording that there is before it begins: the disk, and the images that slots a and b will hold.
func keep(t *testing.T, dir string, m *VM, a, b *image.Output) {
	t.Helper()
	for to, from := range map[string]string{baseFile: m.Disk(), "a.boot": a.Boot, "a.root": a.Root, "b.boot": b.Boot, "b.root": b.Root} {
		if err := disk.Copy(from, filepath.Join(dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	text, err := json.Marshal(map[slot.Slot]string{slot.A: a.Release.Version, slot.B: b.Release.Version})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, versionsFile), text, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// newShop makes a machine and the next version, which brings another GRUB.
func newShop(t *testing.T, config string) (s shop, next *image.Output) {
	t.Helper()
	s.built = builtImage(t)
	next = vary(t, s.built, variant.Variant{Version: nextVersion, OtherGRUB: true})
	s.releases = newReleases(t)
	s.releases.add(t, next)
	s.VM = newTestVM(t, s.built, VMOptions{Config: fmt.Appendf(nil, config, s.releases.url)})
	return s, next
}

// inQEMU records what the machine writes while act uses it.
func inQEMU(act func(t *testing.T, s shop)) func(t *testing.T, s shop) {
	return func(t *testing.T, s shop) {
		t.Helper()
		var err error
		if s.o.Drive, err = sweep.Arguments(s.Disk(), s.log); err != nil {
			t.Fatal(err)
		}
		power(t, s.VM)
		act(t, s)
		if err := s.machine.Quit(within(t, time.Minute)); err != nil { // in order, so that the log is whole
			t.Fatal(err)
		}
	}
}

func openRecording(t *testing.T, dir string) *recording {
	t.Helper()
	rec, done, err := sweep.Open(filepath.Join(dir, baseFile), filepath.Join(dir, writesFile))
	must(t, err)
	t.Cleanup(func() { must(t, done()) })
	r := &recording{dir: dir, Recording: *rec, o: sweep.Options{Selector: selector.GRUB, Seed: 1}}
	versions := map[slot.Slot]string{}
	text, err := os.ReadFile(filepath.Join(dir, versionsFile))
	must(t, err)
	must(t, json.Unmarshal(text, &versions))
	bootPart, _ := partition.Find(partition.Table(true), partition.BootA)
	for _, s := range []slot.Slot{slot.A, slot.B} {
		var images [2]*os.File
		for i, kind := range []string{"boot", "root"} {
			images[i], err = os.Open(filepath.Join(dir, string(s)+"."+kind))
			must(t, err)
			t.Cleanup(func() { must(t, images[i].Close()) })
		}
		info, err := images[1].Stat()
		must(t, err)
		release, err := sweep.ReadRelease(versions[s], images[0], bootPart.Size, images[1], info.Size())
		must(t, err)
		r.o.Releases = append(r.o.Releases, release)
	}
	r.Phases, err = sweep.PhasesOfActs(r.Recording, versions)
	must(t, err)
	return r
}

// judge cuts the power everywhere and expects that a machine boots, the right version.
func (r *recording) judge(t *testing.T) {
	t.Helper()
	report, err := sweep.Sweep(t.Context(), r.Recording, r.o)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s", report)
	if report.Bad() > 0 {
		t.Errorf("%d states in which somebody has to help; CAIRN_RECORDING=DIR keeps the recording", report.Bad())
	}
}

// phase returns the entry that the first phase called name begins with, and the one that the next phase begins with.
func (r *recording) phase(t *testing.T, name string) (from, to int) {
	t.Helper()
	i := slices.IndexFunc(r.Phases, func(p sweep.Phase) bool { return p.Name == name })
	if i < 0 || i+1 == len(r.Phases) {
		t.Fatalf("the recording has no phase %q with one behind it: %v", name, r.Phases)
	}
	return r.Phases[i].From, r.Phases[i+1].From
}

// boot makes n states that a power cut leaves on a disk and starts a machine from each, until it says what runs: that must
// be what the sweep says. Each is a test of its own, so that -run can choose among them.
func (r *recording) boot(t *testing.T, n int) {
	t.Helper()
	states, err := sweep.Pick(r.Recording, r.o, n)
	if err != nil {
		t.Fatal(err)
	}
	made := filepath.Join(t.TempDir(), "made.img")
	if err := disk.Copy(filepath.Join(r.dir, baseFile), made); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(made, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	number, booted, count := 0, 0, map[string]int{}
	begin := time.Now()
	err = sweep.Tour(t.Context(), r.Recording, r.o, states, f, func(s sweep.State, said sweep.Verdict) error {
		t.Run(fmt.Sprintf("%03d", number), func(t *testing.T) {
			running, err := bootOnce(within(t, bootLimit), made, runs)
			must(t, err)
			got := fmt.Sprintf("boots %s from slot %s", running[0], running[1])
			t.Logf("state %s %s", s, got)
			if want := fmt.Sprintf("boots %s from slot %s", said.Version, said.Slot); got != want {
				t.Errorf("state %s: a machine %s; the sweep says that it %s", s, got, said)
			}
			count[got]++
			booted++
		})
		number++
		return t.Context().Err()
	})
	if err != nil {
		t.Error(err)
	}
	t.Logf("%d of %d picked power cuts booted in QEMU in %.0f s: %v", booted, len(states), time.Since(begin).Seconds(), count)
}

// bootOnce starts a machine from a disk that it does not change, and returns the groups of the first console line that matches. args
// are further options of QEMU.
//
// The machine has one processor: over hundreds of boots, two would run into a race in QEMU. See "QEMU" in hack/README.md.
func bootOnce(ctx context.Context, path string, line *regexp.Regexp, args ...string) (groups []string, err error) {
	m, err := vm.Start(ctx, vm.Config{Disk: path, Snapshot: true, MemoryMiB: 1024, CPUs: 1, Watchdog: true, Args: args})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, m.Kill()) }()
	match, err := m.WaitConsole(ctx, line)
	if err != nil {
		text := m.Transcript()
		return nil, fmt.Errorf("%w; its console's end:\n%s", err, text[max(0, len(text)-4000):])
	}
	return match.Groups, nil
}
