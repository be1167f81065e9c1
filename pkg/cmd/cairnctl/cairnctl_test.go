package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

var rewrite = flag.Bool("update", false, "rewrite the golden files")

// pid1 is a node whose cairnd is down.
type pid1 struct{ told chan string }

func (p pid1) Status() status.Status { return example() }
func (p pid1) Start(s string) error  { return p.tell("start " + s) }
func (p pid1) Stop(s string) error   { return p.tell("stop " + s) }
func (p pid1) Restart(s string) error {
	if s == "nobody" {
		return errors.New("no such process: nobody")
	}
	return p.tell("restart " + s)
}
func (p pid1) Reboot() error              { return p.tell("reboot") }
func (p pid1) PowerOff() error            { return p.tell("poweroff") }
func (p pid1) Reload(time.Duration) error { return p.tell("reload") }
func (p pid1) Announce(string, string)    {}

func (p pid1) tell(s string) error {
	p.told <- s
	return nil
}

func example() status.Status {
	return status.Status{
		Hostname: "till-1", UptimeS: 93.4,
		Slot:    status.Slot{Name: "a", State: status.SlotConfirmed},
		Release: status.Release{Version: "0.1.0", Kubernetes: "v1.36.4", Kernel: "6.12.57", DevelopmentKeys: true},
		Config:  &status.Config{Generation: 7, Release: "0.0.9", Problem: "/var/lib/cairn/config.yaml:2: hostnam: unknown key; did you mean hostname?"},
		Phases: []status.Phase{
			{Name: "mounts", StartS: 2.2, DurationS: 0.038},
			{Name: "modules", StartS: 2.238, Skipped: true},
			{Name: "network", StartS: 2.3, DurationS: 3.42, Error: "eth1: no lease"},
		},
		Processes: []status.Process{
			{Name: "store", State: "ready", PID: 231, ReadyS: 6.71, RSSBytes: 48 << 20},
			{Name: "control", State: "backoff", Restarts: 3, LastExit: "killed by SIGKILL"},
		},
		Health:    &status.Health{Alarmed: true, Restarted: true, Text: "node: not Ready"},
		Addresses: []status.Address{{Link: "eth0", Prefix: "10.0.2.15/24"}, {Link: "eth0", Prefix: "fec0::5/64"}},
		Timeline:  []status.Mark{{Name: "init started", AtS: 2.1}, {Name: "store ready", AtS: 6.71}},
	}
}

// world returns the paths of a node on which only init answers.
func world(t *testing.T) (paths, pid1) {
	t.Helper()
	p := pid1{told: make(chan string, 8)}
	return serveInit(t, t.TempDir(), p), p
}

// serveInit has h answer for init.
func serveInit(t *testing.T, dir string, h initctl.Handler) paths {
	t.Helper()
	srv, err := initctl.Listen(filepath.Join(dir, "init.sock"), h, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { srv.Serve(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return paths{daemon: filepath.Join(dir, "cairnd.sock"), init: filepath.Join(dir, "init.sock"), store: filepath.Join(dir, "store.sock"), logs: dir}
}

func cairnctl(t *testing.T, p paths, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs strings.Builder
	code = run(t.Context(), &out, &errs, args, p)
	return out.String(), errs.String(), code
}

func TestStatus(t *testing.T) {
	p, _ := world(t)
	p.root = t.TempDir()
	plant(t, p.root, map[string]string{
		"/proc/meminfo": "MemTotal: 2097152 kB\nMemAvailable: 524288 kB\n", "/sys/class/dmi/id/product_serial": "PF25\n",
		"/sys/class/thermal/thermal_zone0/temp": "54200\n",
	})
	out, errs, code := cairnctl(t, p, "status")
	if code != exitFailed || errs != "" {
		t.Fatalf("exit code %d, %q", code, errs)
	}
	golden(t, "status.txt", out)
	out, _, _ = cairnctl(t, p, "status", "--verbose")
	golden(t, "status-verbose.txt", out)

	out, _, code = cairnctl(t, p, "status", "--output", "json")
	var got status.Status
	if err := json.Unmarshal([]byte(out), &got); err != nil || code != exitFailed {
		t.Fatalf("exit code %d, %v in %s", code, err, out)
	}
	if got.Verdict == nil || got.Verdict.Code != problem.ProcessCrashing {
		t.Errorf("verdict %+v; want the process that ended", got.Verdict)
	}
	got.Verdict, got.Problems = nil, nil
	want := example()
	want.Hardware = status.Hardware{Serial: "PF25", TemperatureC: new(54.2), MemoryBytes: 2 << 30, MemoryFreeBytes: 512 << 20}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("JSON (-want +got):\n%s", diff)
	}
	golden(t, "status.json", out)
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}

// TestStatusOfHangingDaemon: init answers in the place of a cairnd that hangs, and the status does not call it ready.
func TestStatusOfHangingDaemon(t *testing.T) {
	dir := t.TempDir()
	l, err := net.Listen("unix", filepath.Join(dir, "cairnd.sock")) // nobody accepts
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	out, errs, code := cairnctl(t, serveInit(t, dir, healthy{}), "status")
	first, rest, _ := strings.Cut(out, "\n")
	if want := "Unhealthy: process cairnd: it does not answer. Init restarts it after a minute. [ProcessHung]"; code != exitFailed || first != want {
		t.Errorf("exit code %d, %q, %s; want %q", code, first, errs, want)
	}
	if !strings.Contains(rest, "unknown: cairnd does not answer") {
		t.Errorf("the Node is not called unknown:\n%s", rest)
	}
}

// healthy is an init that has not noticed anything.
type healthy struct{ pid1 }

func (healthy) Status() status.Status {
	return status.Status{UptimeS: 100, Processes: []status.Process{{Name: "node", State: "ready"}, {Name: "cairnd", State: "ready", SinceS: 3}}}
}

// warning is an init whose processes are all ready, and one of which warns.
type warning struct{ pid1 }

func (warning) Status() status.Status {
	return status.Status{Processes: []status.Process{{Name: "control", State: "ready", Message: "default objects not checked"}}}
}

func TestStatusShowsWarningOfReadyProcess(t *testing.T) {
	out, _, code := cairnctl(t, serveInit(t, t.TempDir(), warning{}), "status")
	want := regexp.MustCompile(`^Unhealthy: process control: default objects not checked.*\[ProcessDegraded\]\n`)
	if code != exitFailed || !want.MatchString(out) {
		t.Errorf("exit code %d; want %d and the warning in\n%s", code, exitFailed, out)
	}
}

func TestNodeText(t *testing.T) {
	for want, n := range map[string]*status.Node{
		"unknown: cairnd does not answer": nil,
		"till-1 is Ready":                 {Name: "till-1", Ready: true, Reason: "KubeletReady"},
		"till-1 was Ready until 3m ago; since then Unreachable: i/o timeout": {Name: "till-1", LastReadyS: 20, Reason: "Unreachable", Message: "i/o timeout"},
		"till-1 is not Ready: Unreachable: connection refused":               {Name: "till-1", Reason: "Unreachable", Message: "connection refused"},
	} {
		if got := nodeText(status.Status{Node: n, UptimeS: 200}); got != want {
			t.Errorf("nodeText(%+v) = %q; want %q", n, got, want)
		}
	}
}

func TestIdleMachineHasNoNode(t *testing.T) {
	for _, idle := range []string{status.IdleWrong, status.IdleInstaller, status.IdleRestore, status.IdleUnencrypted} {
		if got, want := nodeText(status.Status{Config: &status.Config{Idle: idle}}), "none: Kubernetes is not started"; got != want {
			t.Errorf("%s: nodeText() = %q; want %q", idle, got, want)
		}
	}
}

// TestSteer: with cairnd down, requests reach init.
func TestSteer(t *testing.T) {
	p, init := world(t)
	for _, args := range [][]string{{"restart", "store"}, {"stop", "store"}, {"start", "store"}, {"reboot"}, {"poweroff"}} {
		if _, errs, code := cairnctl(t, p, args...); code != exitOK {
			t.Fatalf("%v: exit code %d, %s", args, code, errs)
		}
		if got, want := <-init.told, strings.Join(args, " "); got != want {
			t.Errorf("init was told %q; want %q", got, want)
		}
	}
	if _, errs, code := cairnctl(t, p, "restart", "nobody"); code != exitFailed || !strings.Contains(errs, "no such process: nobody") {
		t.Errorf("restart nobody: exit code %d, %q", code, errs)
	}
}

func TestLogsWithoutDaemon(t *testing.T) {
	p, _ := world(t)
	if err := os.WriteFile(filepath.Join(p.logs, "cairnd.log"), []byte("one\ntwo\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, errs, code := cairnctl(t, p, "logs", "cairnd", "-n", "1"); code != exitOK || out != "two\n" {
		t.Errorf("logs: %d, %q, %q", code, out, errs)
	}
	if _, errs, code := cairnctl(t, p, "logs", "nobody"); code != exitFailed || !strings.Contains(errs, `no log of this process: "nobody"`) {
		t.Errorf("logs nobody: %d, %q", code, errs)
	}
}

func TestOnAWorkstation(t *testing.T) {
	dir := t.TempDir()
	p := paths{daemon: dir + "/d", init: dir + "/i", logs: dir, store: dir + "/s"}
	for _, args := range [][]string{{"status"}, {"logs", "store"}, {"restart", "store"}, {"reboot"}, {"store", "status"}, {"store", "recover"}} {
		if _, errs, code := cairnctl(t, p, args...); code != exitUnreachable || !strings.Contains(errs, "run cairnctl on the node") {
			t.Errorf("%v: exit code %d, %q", args, code, errs)
		}
	}
}

func TestUpgradeWhileDaemonRestarts(t *testing.T) {
	p, _ := world(t)
	if _, errs, code := cairnctl(t, p, "upgrade"); code != exitUnreachable || !strings.Contains(errs, "is restarting, try again") {
		t.Errorf("exit code %d, %q", code, errs)
	}
}

func TestUsage(t *testing.T) {
	p := paths{}
	for _, args := range [][]string{{"explode"}, {"status", "x"}, {"status", "--evil"}, {"status", "-o", "xml"}, {"logs"}, {"restart"}, {"config", "check"}, {"logs", "x", "-n", "many"}} {
		if _, errs, code := cairnctl(t, p, args...); code != exitUsage || errs == "" {
			t.Errorf("%v: exit code %d, %q; want %d", args, code, errs, exitUsage)
		}
	}
}

// everyCommand returns all commands of a new root but those of cobra.
func everyCommand() (all []*cobra.Command) {
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			if sub.Name() != "completion" && sub.Name() != "help" {
				all = append(all, sub)
				walk(sub)
			}
		}
	}
	walk(newRoot(paths{}))
	return all
}

// TestHelp: every command has a description and a group, and unless it only has subcommands an example.
func TestHelp(t *testing.T) {
	for _, cmd := range everyCommand() {
		top := cmd.Parent().Name() == "cairnctl"
		if cmd.Short == "" || strings.HasSuffix(cmd.Short, ".") || top && cmd.GroupID == "" || cmd.Example == "" && !cmd.HasSubCommands() {
			t.Errorf("%s lacks help", cmd.CommandPath())
		}
	}
	out, _, code := cairnctl(t, paths{}, "--help")
	if code != exitOK || !strings.Contains(out, "Exit codes:") || !strings.Contains(out, "Control the node:") {
		t.Errorf("--help: exit code %d\n%s", code, out)
	}
	if out, errs, code := cairnctl(t, paths{}, "completion", "bash"); code != exitOK || !strings.Contains(out, "cairnctl") {
		t.Errorf("completion: %d, %s", code, errs)
	}
}

// TestExamples parses every example: its command, flags and number of arguments exist.
func TestExamples(t *testing.T) {
	examples := regexp.MustCompile(`cairnctl( ('[^']*'|[^'|<>&\s]+))+`)
	words := regexp.MustCompile(`'[^']*'|\S+`)
	for _, documented := range everyCommand() {
		shown := documented.HasSubCommands()
		for line := range strings.Lines(documented.Example) {
			line, _, _ = strings.Cut(strings.TrimSpace(line), "   ") // a remark follows
			for _, example := range examples.FindAllString(line, -1) {
				cmd, args, err := newRoot(paths{}).Find(words.FindAllString(example, -1)[1:])
				if err == nil {
					err = cmd.ParseFlags(args)
				}
				if err == nil {
					err = cmd.ValidateArgs(cmd.Flags().Args())
				}
				if err != nil {
					t.Errorf("%s: example %q: %v", documented.CommandPath(), example, err)
				}
				shown = shown || cmd.CommandPath() == documented.CommandPath()
			}
		}
		if !shown {
			t.Errorf("%s: no example runs it", documented.CommandPath())
		}
	}
}

// TestCompletion: the shell offers names that the node knows, and values of flags.
func TestCompletion(t *testing.T) {
	p, _ := world(t)
	for args, want := range map[string]string{
		"restart ": "store\ncontrol\n", "logs ": "store\ncontrol\n", "status --output ": "text\njson\n",
		"token create --role ": "agent\nserver\n", "release keys rotate --role ": "root\ntargets\nsnapshot\ntimestamp\n",
		"upgrade quarantine --clear ": ":4\n", // no name: cairnd is down
	} {
		if out, _, _ := cairnctl(t, p, append([]string{"__complete"}, strings.Split(args, " ")...)...); !strings.HasPrefix(out, want) {
			t.Errorf("completion of %q offers %q; want %q", args, out, want)
		}
	}
}

func TestConfigCheck(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	good, bad, empty := write("good.yaml", "hostname: till-1\n"), write("bad.yaml", "hostname: till-1\nhostnane: x\n"), write("empty.yaml", "#cloud-config\n")
	if out, errs, code := cairnctl(t, paths{}, "config", "check", good, empty); code != exitOK || out != "ok\n" {
		t.Errorf("check of good files: %d, %q, %q", code, out, errs)
	}
	useless := write("agent.yaml", "cairn: {server_url: 'https://a:6443', token: a-secret-of-the-tills-0421, cluster: {disable: [dns]}}")
	if _, errs, code := cairnctl(t, paths{}, "config", "check", useless); code != exitOK || !strings.Contains(errs, "agent.yaml:1: cairn.cluster.disable: counts only") {
		t.Errorf("check of a key without effect: %d, %q; want a warning", code, errs)
	}
	_, errs, code := cairnctl(t, paths{}, "config", "check", good, bad)
	if code != exitFailed || !strings.Contains(errs, "bad.yaml:2: ") {
		t.Errorf("check of a bad file: %d, %q; want file and line", code, errs)
	}
	half, k3os := write("half.yaml", "cairn: {server_url: 'https://a'}"), write("k3os.yaml", "k3os: {k3s_args: [agent], colour: blue}")
	for _, tt := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"check", write("short.yaml", "cairn: {token: a}")}, exitFailed, "must have at least 16 characters"},
		{[]string{"check", half}, exitFailed, "needs cairn.token"},
		{[]string{"check", half, filepath.Join(dir, "short.yaml"), "--output", "json"}, exitOK, `"ok": true`},
		{[]string{"check", k3os}, exitOK, "unless another source gives it"},
		{[]string{"check", write("part.yaml", "cairn: {install: {device: /dev/sda1}}")}, exitFailed, "is a partition"},
		{[]string{"apply", good, "--try", "0"}, exitUsage, "from 10s to 24h"},
		{[]string{"check"}, exitUsage, "name the files"},
		{[]string{"migrate", k3os, useless}, exitOK, "cairn:\n  role: agent\n  server_url: https://a:6443\n"},
		{[]string{"migrate", k3os}, exitFailed, "output:2: cairn.role: a machine of this role needs"},
		{[]string{"check", write("kairos.yaml", "k3s: {enabled: true}")}, exitFailed, "cairnctl config migrate"},
		{[]string{"migrate", write("kairos.yaml", "k3s: {enabled: true}")}, exitOK, "cairn:\n  role: server\n"},
		{[]string{"migrate", bad}, exitFailed, "bad.yaml:2: "},
	} {
		if out, errs, code := cairnctl(t, paths{root: dir}, append([]string{"config"}, tt.args...)...); code != tt.code || !strings.Contains(out+errs, tt.want) {
			t.Errorf("config %s: %d, %q, %q; want %d, %q", tt.args, code, out, errs, tt.code, tt.want)
		}
	}
}
