package runner

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/lane"
)

// Init hides a crash well: the process is back before a test asks again. So each machine of a test has a watcher on its console.

// mishap matches what init says of a process that it must start again, or must kill because it ignores SIGTERM. A restart that
// somebody asks for is none. TestNativeMachine fails if init's words change.
var mishap = regexp.MustCompile(`cairn: supervise: (\S+) (?:.*; start again in |\(pid \d+\) did not end within )`)

// qemuCrash matches the end of QEMU by a bug, and a kernel that crashes by the bug that hack/README.md describes.
var qemuCrash = regexp.MustCompile(`: QEMU: signal: (aborted|segmentation fault|bus error)|Oops: int3`)

// declaration says that processes of a machine may crash or hang.
type declaration struct {
	machine     string
	processes   []string
	by          *testing.T
	from, until time.Time // until is zero while the test runs
}

// declarations has those of all tests, by the name of the top-level test.
var declarations = struct {
	sync.Mutex
	of map[string][]*declaration
}{of: map[string][]*declaration{}}

func topLevel(t *testing.T) string {
	name, _, _ := strings.Cut(t.Name(), "/")
	return name
}

// mayRestart declares that processes of a machine may crash or hang from now until t ends. Keep t short: use a subtest.
func mayRestart(t *testing.T, machine string, processes ...string) {
	d := &declaration{machine: machine, processes: processes, by: t, from: time.Now()}
	declarations.Lock()
	defer declarations.Unlock()
	declarations.of[topLevel(t)] = append(declarations.of[topLevel(t)], d)
	t.Cleanup(func() {
		declarations.Lock()
		defer declarations.Unlock()
		d.until = time.Now()
	})
}

// watchRestarts returns a console for all boots of a machine. When t ends, it fails for each mishap that no test has declared.
func watchRestarts(t *testing.T, machine string) *Console {
	c := NewConsole(nil)
	t.Cleanup(func() {
		if l, ok := c.Find(qemuCrash); ok {
			lane.Void(t, "QEMU has crashed: "+l.Text)
		}
		for _, report := range undeclared(t, machine, c.Lines()) {
			t.Errorf("%s: a process ended or hung, and the test has not declared that with mayRestart:\n%s", machine, report)
		}
	})
	return c
}

// undeclared returns the first mishap of each process that no declaration covers, with the lines after it: the process's last words.
func undeclared(t *testing.T, machine string, lines []Line) (reports []string) {
	declarations.Lock()
	defer declarations.Unlock()
	seen := map[string]bool{}
	for i, l := range lines {
		match := mishap.FindStringSubmatch(l.Text)
		if match == nil || seen[match[1]] {
			continue
		}
		if slices.ContainsFunc(declarations.of[topLevel(t)], func(d *declaration) bool { return d.covers(t, machine, match[1], l.At) }) {
			continue
		}
		seen[match[1]] = true
		var report []string
		for _, l := range lines[i:min(i+7, len(lines))] {
			report = append(report, l.Text)
		}
		reports = append(reports, strings.Join(report, "\n"))
	}
	return reports
}

// covers reports whether d allows a mishap on a machine that belongs to the test owner.
func (d *declaration) covers(owner *testing.T, machine, process string, at time.Time) bool {
	if d.machine != machine || !slices.Contains(d.processes, process) || at.Before(d.from) {
		return false
	}
	return d.by == owner || d.until.IsZero() || !at.After(d.until) // the owner's machine runs on during its cleanups
}

func TestUndeclaredRestarts(t *testing.T) {
	const crash = "cairn: supervise: control ended by itself after 3s: exit status 1; start again in 200ms"
	var lines []Line
	expect := func(machine, text string, reported bool) {
		t.Helper()
		lines = []Line{{text, time.Now()}}
		var want []string
		if reported {
			want = []string{text}
		}
		if diff := cmp.Diff(want, undeclared(t, machine, lines)); diff != "" {
			t.Errorf("%s: %s (-want +got):\n%s", machine, text, diff)
		}
	}
	expect("till", "cairn: supervise: control stopped: exit status 0", false)
	expect("till", "cairn: supervise: dns done after 1s", false)
	expect("till", "[   12.3] cairn: supervise: node ended: hung, killed; start again in 1s", true)
	expect("till", "cairn: supervise: cairnd (pid 7) did not end within 10s of SIGTERM: SIGKILL", true)
	expect("till", crash, true)
	earlier := lines
	t.Run("declared", func(t *testing.T) {
		mayRestart(t, "till", "control")
		expect("hub", crash, true)
		expect("till", strings.Replace(crash, "control", "store", 1), true)
		expect("till", crash, false)
	})
	if got := undeclared(t, "till", lines); got != nil {
		t.Errorf("after the subtest, its crash is reported: %q", got)
	}
	if undeclared(t, "till", earlier) == nil {
		t.Error("a declaration covers a crash before it")
	}
	expect("till", crash, true)
}
