package runner

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

// leakingConfig has secrets, and a command that prints them into init's log. Each secret of this test has "planted" in it.
const leakingConfig = `write_files: [{path: /etc/till.conf, content: "file-planted"}]
run_cmd: ["echo leak $(cat /etc/till.conf) $TILL_KEY; grep -o 'registry-[a-z]*' /run/cairn/config.yaml; grep token: /run/cairn/config.yaml"]
cairn:
  token: the-servers-token-planted
  agent_token: the-agents-token-planted
  environment: {TILL_KEY: environment-planted}
  registries: {configs: {example.com: {auth: {username: shop, password: registry-planted}}}}
`

// leakingPod has secrets in each place that people use. It runs on the node %[2]s with the image %[3]s.
const leakingPod = `apiVersion: v1
kind: Pod
metadata: {name: %[1]s, annotations: {key: annotation-planted}}
spec:
  nodeName: %[2]s
  containers:
  - name: app
    image: %[3]s
    imagePullPolicy: Never
    command: [/bin/busybox, sh, -c, "/bin/busybox sleep 999; echo argument-planted"]
    env: [{name: PLAIN, value: env-planted}]
    envFrom: [{secretRef: {name: till}}]
  terminationGracePeriodSeconds: 1`

// TestNativeSupport fetches the bundles of a server and an agent that are healthy, hang or have lost Kubernetes, and searches them for
// secrets. It also looks at the machines' verdicts, and at the logs from before a restart.
func TestNativeSupport(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	const url = "https://10.88.0.211:6443"
	f := newFleet(t, fleetSpec{name: "desk", address: "10.88.0.211", config: leakingConfig},
		fleetSpec{name: "till", address: "10.88.0.212", config: fmt.Sprintf("cairn: {server_url: %q, token: the-agents-token-planted}\n", url)})
	f.startAll()
	desk, till := f.machine("desk"), f.machine("till")
	ctx := within(t, 3*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "desk"), "desk", "till")
	does(t, desk, "kubectl create secret generic till --from-literal=KEY=object-planted")
	shows(t, desk, "kubectl get serviceaccounts", "default")
	does(t, desk, "kubectl apply -f -", fmt.Sprintf(leakingPod, "runs", "till", builtImage(t).HelloTag), fmt.Sprintf(leakingPod, "fails", "desk", "missing:1"))
	shows(t, desk, "kubectl get pods", `(?s)fails .*ErrImageNeverPull.*runs .*Running`)

	t.Run("logs and status", func(t *testing.T) {
		if raw := does(t, desk, "cat /run/cairn/log/init.log"); strings.Count(raw, "planted") < 5 {
			t.Fatalf("init's log lacks the secrets, so this test proves nothing:\n%s", raw)
		}
		out := does(t, desk, "cairnctl logs init -n -1; timeout 1 cairnctl logs init -n -1 --follow || true; cairnctl logs kernel -n 1; cairnctl config show") +
			"\n" + showsStatus(t, desk, `Pod default/fails.*\[ImageMissing\]`)
		if strings.Contains(out, "planted") || strings.Count(out, "leak (secret) (secret)") != 2 {
			t.Errorf("want init's log twice, and no secret:\n%s", out)
		}
		matches(t, "the output", out, `(?m)^\[ *\d+\.\d{6}\] `, `\nDisk +[\d.]+ [MG]iB free of`, `\nMemory +[\d.]+ [MG]iB free of`)
	})
	t.Run("server", func(t *testing.T) {
		files := fetchBundle(t, desk)
		if summary := files["summary.txt"]; strings.Contains(summary, "INCOMPLETE") {
			t.Errorf("parts of a healthy server's bundle failed:\n%s", summary)
		}
		for name, want := range map[string]string{
			"status.txt": `Pod default/fails.*\[ImageMissing\]`, "config/show.txt": `cairn.token = \(secret\)`, "logs/init.log": `leak \(secret\)`,
			"logs/node.log": "ErrImageNeverPull", "logs/kernel.log": `\] `, "certificates.txt": `apiserver.pem: .* valid from`, "store/status.txt": "desk",
			"system/disks.txt": "/var", "network/addresses.txt": `10\.88\.0\.211/24`, "network/routes.txt": `default via 10\.88\.0\.1`,
			"network/firewall.txt": "table ", "kubernetes/nodes.jsonl": `"name":"till"`, "kubernetes/pods.jsonl": `(?s)"name":"fails".*"name":"runs"`,
			"kubernetes/events.jsonl": "ErrImageNeverPull",
		} {
			matches(t, name, files[name], want)
		}
		if path := does(t, desk, "cd / && cairnctl support 2>/dev/null"); !strings.HasPrefix(path, "/var/tmp/cairn-support-desk-") {
			t.Errorf("from a read-only directory the bundle went to %q", path)
		}
	})
	t.Run("agent without node", func(t *testing.T) {
		does(t, till, "cairnctl stop node")
		showsProblem(t, till, problem.ProcessStopped, "^process node")
		files := fetchBundle(t, till)
		matches(t, "pods", files["kubernetes/pods.jsonl"], `^\{"metadata":\{"name":"runs".*\n$`)
		matches(t, "containers", files["kubernetes/containers.txt"], `Running +app`)
		// The server has a failing pod, and has had as much time to report it.
		out := showsError(t, desk, "cairnctl cluster status", `UNHEALTHY MACHINES\ntill: process node: it was stopped`)
		matches(t, "cluster status", out, `\ndesk +\S+ +yes +healthy .* Cairn \S+ +`+builtImage(t).Target.Name)
		does(t, till, "cairnctl start node")
		showsError(t, desk, "cairnctl cluster status", `\ntill +\S+ +yes +healthy`) // the pod still fails
	})
	t.Run("Kubernetes hangs", func(t *testing.T) {
		st, err := machineStatus(within(t, time.Minute), desk)
		must(t, err)
		var pids string
		for _, name := range []string{"control", "cairnd"} {
			p, err := process(st, name)
			must(t, err)
			pids += fmt.Sprint(" ", p.PID)
		}
		mayRestart(t, "desk", "control", "cairnd")
		does(t, desk, "kill -STOP"+pids)
		defer does(t, desk, "kill -CONT"+pids+" || true")
		files := fetchBundle(t, desk)
		matches(t, "summary", files["summary.txt"], "kubernetes/cluster.txt: INCOMPLETE", "kubernetes/pods.jsonl: INCOMPLETE", "logs: ok", "store/status.txt: ok")
		matches(t, "status", files["status.txt"], "^Unhealthy.*does not answer")
	})
	t.Run("restart", func(t *testing.T) {
		does(t, till, "cairnctl reboot")
		_, _, err := till.Console().Wait(within(t, time.Minute), regexp.MustCompile(`^till ended: code 3$`), 0)
		must(t, err)
		f.kill("till")
		till = f.mustStart(f.specs["till"])
		shows(t, till, "cairnctl logs init --previous", `(?s)Kept by Cairn .*: reboot at.*shutting down: reboot.*node stopped`)
		files := fetchBundle(t, till)
		matches(t, "init's kept log", files["previous-logs/init.log"], "shutting down: reboot")
		matches(t, "node's kept log", files["previous-logs/node.log"], `\n$`)
		if strings.Contains(files["logs/init.log"], "shutting down") {
			t.Errorf("the present log has the last boot's lines:\n%s", files["logs/init.log"])
		}
	})
}

func matches(t *testing.T, what, text string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("%s lacks %s; it ends with:\n%s", what, pattern, text[max(0, len(text)-3000):])
		}
	}
}

// secretInBundle matches a line with a planted secret, or with a private key.
var secretInBundle = regexp.MustCompile(`.{0,200}(planted|PRIVATE KEY).{0,200}`)

// fetchBundle returns the files of m's support bundle, and asserts that they have no secrets.
func fetchBundle(t *testing.T, m Machine) map[string]string {
	t.Helper()
	bundle, err := m.Run(within(t, time.Minute), "cairnctl support --file - 2>/dev/null")
	must(t, err)
	zipped, err := gzip.NewReader(strings.NewReader(bundle))
	must(t, err)
	files := map[string]string{}
	for archive := tar.NewReader(zipped); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		text, err := io.ReadAll(archive)
		must(t, err)
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(text)
		if strings.Contains(files[name], "planted") || strings.Contains(files[name], "PRIVATE KEY") {
			t.Errorf("%s has a secret: %s", name, secretInBundle.Find(text))
		}
	}
	var st status.Status
	if err := json.Unmarshal([]byte(files["status.json"]), &st); err != nil || st.Hostname != m.Name() {
		t.Errorf("status.json is that of %q, %v; want %s. Summary:\n%s", st.Hostname, err, m.Name(), files["summary.txt"])
	}
	t.Logf("the bundle of %s has %d files in %d bytes", m.Name(), len(files), len(bundle))
	return files
}
