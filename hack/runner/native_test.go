package runner

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/nodens"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

// claims has the top-level test that uses a name or an address. All machines in namespaces share one bridge, and tests of the gate
// run two at a time.
var claims sync.Map

// startWatched starts a machine of t, whose restarts count: see watchRestarts. The caller must end it.
func startWatched(ctx context.Context, t *testing.T, o NativeOptions) (*Native, error) {
	for _, claim := range []string{o.Name, o.Address.String()} {
		other, taken := claims.LoadOrStore(claim, topLevel(t))
		if other != topLevel(t) {
			return nil, fmt.Errorf("%s uses %s too: give the machine another name and address", other, claim)
		}
		if !taken {
			t.Cleanup(func() { claims.Delete(claim) })
		}
	}
	o.Console = watchRestarts(t, o.Name)
	return StartNative(ctx, builtImage(t), o)
}

func needNamespaces(t *testing.T) {
	t.Helper()
	if err := nodens.Available(); err != nil {
		t.Skip(err)
	}
}

// startNative starts the machine native-NUMBER at 10.88.0.NUMBER, which lives as long as the test. Its console is shown when the
// test fails.
func startNative(t *testing.T, number int, o NativeOptions) *Native {
	t.Helper()
	needNamespaces(t)
	o.Name, o.Address = fmt.Sprint("native-", number), mustPrefix(fmt.Sprint("10.88.0.", number))
	m, err := startWatched(t.Context(), t, o)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			showEnd(t, m.Name()+"'s console", m.Console().Tail(60))
		}
		must(t, m.Kill())
	})
	return m
}

// machineStatus asks the machine itself.
func machineStatus(ctx context.Context, m Machine) (status.Status, error) {
	var st status.Status
	text, err := m.Run(ctx, "cairnctl status --output json || true")
	if err != nil {
		return st, err
	}
	return st, json.Unmarshal([]byte(text), &st)
}

func process(st status.Status, name string) (status.Process, error) {
	for _, p := range st.Processes {
		if p.Name == name {
			return p, nil
		}
	}
	return status.Process{}, fmt.Errorf("no process %s in the status", name)
}

// TestNativeMachine boots a machine to a served page, kills each of its
// processes, makes them hang, cuts its power and reboots it.
func TestNativeMachine(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	outer, dir := t, t.TempDir()
	state := filepath.Join(dir, "state")
	m := startNative(t, 2, NativeOptions{State: state})
	check(within(t, 3*time.Minute), t, m, builtImage(t), dir)
	cluster, err := Connect(filepath.Join(dir, "kubeconfig"))
	if err != nil {
		t.Fatal(err)
	}
	t.Run("open ports", func(t *testing.T) { expectOpen(t, m, 2380, 6443, HelloPort) })
	t.Run("read-only root", func(t *testing.T) {
		const probe = "for d in / /usr /usr/bin /usr/libexec/cni /mnt /etc /home /opt /root /usr/local; do ! touch $d/probe 2>/dev/null || echo $d; done | xargs"
		if got, want := does(t, m, probe), "/mnt /etc /home /opt /root /usr/local"; got != want {
			t.Errorf("writable: %s; want %s", got, want)
		}
	})
	t.Run("stdin", func(t *testing.T) { testStdin(t, m) })
	t.Run("secrets are encrypted at rest", func(t *testing.T) { testSecretAtRest(t, m, cluster, state) })
	t.Run("restore", func(t *testing.T) { testRestore(t, m, cluster) })
	t.Run("kill -9", func(t *testing.T) {
		for _, name := range []string{"store", "control", "containerd", "node", "dns", "cairnd"} {
			t.Run(name, func(t *testing.T) { testKill(t, m, cluster, "KILL", name) })
		}
	})
	t.Run("hang", func(t *testing.T) {
		testKill(t, m, cluster, "STOP", "store", "control", "containerd", "node", "dns", "cairnd")
	})
	t.Run("power cut", func(t *testing.T) {
		if err := m.Kill(); err != nil {
			t.Fatal(err)
		}
		again := startNative(outer, 2, NativeOptions{State: state})
		check(within(t, 3*time.Minute), t, again, builtImage(t), dir)
		m = again
	})
	if t.Failed() {
		return
	}
	t.Run("reboot", func(t *testing.T) {
		pod := startLastWords(t, cluster, builtImage(t))
		if _, err := m.Run(within(t, time.Minute), "reboot"); err != nil {
			t.Fatal(err)
		}
		if _, _, err := m.Console().Wait(within(t, time.Minute), regexp.MustCompile(`^native-2 ended: code 3$`), 0); err != nil {
			t.Fatal(err)
		}
		if m = startNative(outer, 2, NativeOptions{State: state}); t.Failed() {
			return
		}
		check(within(t, 3*time.Minute), t, m, builtImage(t), dir)
		checkLastWords(t, cluster, state, pod)
	})
	t.Run("power off", func(t *testing.T) {
		if err := m.Stop(within(t, time.Minute)); err != nil {
			t.Error(err)
		}
	})
}

// testSecretAtRest looks for a secret's value in the store's files.
func testSecretAtRest(t *testing.T, m Machine, c *Cluster, state string) {
	ctx := within(t, time.Minute)
	const value = "correct-horse-battery-staple"
	if _, err := m.Run(ctx, "kubectl create secret generic plain --from-literal=key="+value); err != nil {
		t.Fatal(err)
	}
	secret, err := c.CoreV1().Secrets(namespace).Get(ctx, "plain", metav1.GetOptions{})
	if err != nil || string(secret.Data["key"]) != value {
		t.Fatalf("the secret reads as %q, %v; want %q", secret.Data["key"], err, value)
	}
	files, err := filepath.Glob(filepath.Join(state, "var/lib/cairn/store/member/*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("the store's files: %v, %v", files, err)
	}
	named := false
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(data), value) {
			t.Errorf("%s holds the secret in plain text", file)
		}
		named = named || strings.Contains(string(data), "/registry/secrets/default/plain")
	}
	if !named {
		t.Error("the store's files do not name the secret: this test reads the wrong files")
	}
}

// testKill sends a signal to processes and asserts that they come back, that all
// others live on and that the pod's container was not touched.
func testKill(t *testing.T, m Machine, c *Cluster, signal string, names ...string) {
	ctx := within(t, 3*time.Minute)
	before, err := machineStatus(ctx, m)
	if err != nil {
		t.Fatal(err)
	}
	kill := "kill -" + signal
	for _, name := range names {
		victim, err := process(before, name)
		if err != nil {
			t.Fatal(err)
		}
		kill += fmt.Sprintf(" %d", victim.PID)
	}
	pod, err := c.WaitPod(ctx, helloName)
	if err != nil {
		t.Fatal(err)
	}
	from := m.Console().Len()
	mayRestart(t, m.Name(), names...)
	does(t, m, kill)
	start := time.Now()
	var after status.Status
	err = poll(ctx, fmt.Sprintf("%s ready again", names), func(ctx context.Context) (bool, error) {
		var err error
		if after, err = machineStatus(ctx, m); err != nil {
			return false, err
		}
		for _, name := range names {
			was, _ := process(before, name)
			p, err := process(after, name)
			if err != nil {
				return false, err
			}
			if p.Restarts <= was.Restarts || p.ReadyS == 0 {
				return false, fmt.Errorf("%s: %s, %d restarts, %s", name, p.State, p.Restarts, p.LastExit)
			}
		}
		return true, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s ready again after %s", names, time.Since(start).Round(10*time.Millisecond))
	var noticed []string
	for _, l := range m.Console().Lines()[from:] {
		if match := mishap.FindStringSubmatch(l.Text); match != nil {
			noticed = append(noticed, match[1])
		}
	}
	want := names
	if signal == "STOP" { // a stopped process also ignores SIGTERM
		want = slices.Concat(names, names)
	}
	if slices.Sort(noticed); !slices.Equal(noticed, slices.Sorted(slices.Values(want))) {
		t.Errorf("the watcher of restarts notices %v on the console; want %v", noticed, want)
	}
	for _, p := range before.Processes {
		now, err := process(after, p.Name)
		if err != nil || !slices.Contains(names, p.Name) && now.PID != p.PID {
			t.Errorf("%s had pid %d and has %d, %v: SIG%s to %s must not touch it", p.Name, p.PID, now.PID, err, signal, names)
		}
	}
	if err := c.WaitNodeReady(ctx, m.Name()); err != nil {
		t.Error(err)
	}
	if err := FetchPage(ctx, m.Page()); err != nil {
		t.Error(err)
	}
	now, err := c.WaitPod(ctx, helloName)
	if err != nil {
		t.Fatal(err)
	}
	if now.UID != pod.UID || now.Status.ContainerStatuses[0].ContainerID != pod.Status.ContainerStatuses[0].ContainerID {
		t.Errorf("the pod's container was %s and is %s: SIG%s to %s must not touch it",
			pod.Status.ContainerStatuses[0].ContainerID, now.Status.ContainerStatuses[0].ContainerID, signal, names)
	}
}

// TestNativeBadConfig boots with config files that no machine may half apply. The machine can be reached, and says what is wrong.
func TestNativeBadConfig(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	for _, tt := range []struct{ name, document, want string }{
		{"unknown key", "hostname: a\nhostnmae: b\n", `config\.d/bad\.yaml:2: hostnmae`},
		{"wrong type", "run_cmd: {a: b}\n", `config\.d/bad\.yaml:1: run_cmd`},
		{"duplicate key", "hostname: a\nhostname: b\n", `config\.d/bad\.yaml:2: hostname`},
		{"second document", "hostname: a\n---\nhostname: b\n", `config\.d/bad\.yaml:[23]: `},
		{"binary", "\x00\x01\xff\xfe junk", `config\.d/bad\.yaml:1: `},
		{"nesting", strings.Repeat("[", 1<<20), `config\.d/bad\.yaml:1: `},
	} {
		t.Run(tt.name, func(t *testing.T) {
			state := t.TempDir()
			bad := filepath.Join(state, "var/lib/cairn/config.d/bad.yaml")
			if err := os.MkdirAll(filepath.Dir(bad), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(bad, []byte(tt.document), 0o600); err != nil {
				t.Fatal(err)
			}
			m := startNative(t, 3, NativeOptions{State: state})
			if _, _, err := m.Console().Wait(within(t, time.Minute), regexp.MustCompile(tt.want), 0); err != nil {
				t.Fatal(err)
			}
			showsProblem(t, m, problem.ConfigUnusable)
			showsStatus(t, m, `(?s)`+tt.want+`.*10\.88\.0\.3`)
			for _, pattern := range []string{"store/*", "server/tls/*", "config/generations/*"} {
				left, err := filepath.Glob(filepath.Join(state, "var/lib/cairn", pattern))
				if err != nil || len(left) > 0 {
					t.Errorf("a boot with a bad config file left %v, %v", left, err)
				}
			}
		})
	}
}

// TestNativeEarlierConfig breaks the configuration of a machine that ran: it starts with the one before, and says so.
func TestNativeEarlierConfig(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	state := t.TempDir()
	started := regexp.MustCompile(`services started`)
	m := startNative(t, 4, NativeOptions{State: state})
	if _, _, err := m.Console().Wait(within(t, time.Minute), started, 0); err != nil {
		t.Fatal(err)
	}
	if err := m.Stop(within(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(state, "var/lib/cairn/config.d/later.yaml"), []byte("hostname: a\nof_a_later_release: true\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	m = startNative(t, 4, NativeOptions{State: state})
	for _, want := range []string{`Generation 1 is used`, `config\.d/later\.yaml:2: of_a_later_release`, `node native-4.* services started`} {
		if _, _, err := m.Console().Wait(within(t, time.Minute), regexp.MustCompile(want), 0); err != nil {
			t.Fatal(err)
		}
	}
	showsProblem(t, m, problem.ConfigInvalid)
	showsStatus(t, m, `later\.yaml:2`)
	answers(t, m, "cairnctl config generations", "in use")
}

// TestNativeSlowMachine gives a server a tenth of a processor. It must come to a served page, and no process may give up on the way.
func TestNativeSlowMachine(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	dir := t.TempDir()
	m := startNative(t, 6, NativeOptions{State: filepath.Join(dir, "state"), CPUPercent: 10})
	check(within(t, 15*time.Minute), t, m, builtImage(t), dir)
	showsHealthy(t, m)
	answers(t, m, "find /sys/fs/cgroup/ -maxdepth 2 -name cpu.stat | xargs cat", `nr_throttled [1-9]`)
}

// TestNativeTrialVersion runs pods where the apiserver behaves as the minor version before its own, as it does while a new
// one is on trial: the kubelet is of the new version all the same.
func TestNativeTrialVersion(t *testing.T) {
	lane.Long(t, 1, lane.Native)
	var major, minor int
	if _, err := fmt.Sscanf(builtImage(t).Release.Kubernetes, "v%d.%d", &major, &minor); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	before := fmt.Sprintf("cairn: {cluster: {kube_apiserver_args: [emulated-version=%d.%d]}}\n", major, minor-1)
	m := startNative(t, 5, NativeOptions{State: filepath.Join(dir, "state"), Config: []byte(before)})
	check(within(t, 3*time.Minute), t, m, builtImage(t), dir)
	cluster, err := Connect(filepath.Join(dir, "kubeconfig"))
	if err != nil {
		t.Fatal(err)
	}
	info, err := cluster.Discovery().ServerVersion()
	if err != nil || info.EmulationMinor != fmt.Sprint(minor-1) {
		t.Errorf("the apiserver says %+v, %v; want the behaviour of %d.%d", info, err, major, minor-1)
	}
}
