package runner

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// plantedSecret matches each secret of TestNativeLeaks, with the text around it.
var plantedSecret = regexp.MustCompile(`.{0,300}(planted|73914628).{0,100}`)

const staticPod = "apiVersion: v1\nkind: Pod\nmetadata: {name: static}\nspec:\n  containers: [{name: c, image: a, "

// brokenFiles have a secret at the place of their fault.
var brokenFiles = map[string]string{
	manifests + "number.yaml":                   "{apiVersion: v1, kind: Secret, metadata: {name: number}, stringData: {pin: 73914628}}",
	manifests + "indent.yaml":                   "apiVersion: v1\nkind: Secret\nmetadata: {name: indent}\nstringData:\n  password:indent-planted",
	manifests + "tag.yaml":                      "apiVersion: v1\nkind: Secret\nmetadata: {name: tag}\nstringData:\n  password: *alias-planted",
	manifests + "name.yaml":                     "{apiVersion: v1, kind: Secret, metadata: {name: name}, stringData: {'password name-planted': ''}}",
	"/var/lib/cairn/pod-manifests/type.yaml":    staticPod + "env: [{name: A, value: 73914628}]}]",
	"/var/lib/cairn/pod-manifests/invalid.yaml": staticPod + "env: [{name: A=static-planted}]}]",
	"/var/lib/cairn/pod-manifests/alias.yaml":   staticPod + "args: [*static-planted]}]",
	"/var/lib/cairn/config.d/tag.yaml":          "cairn:\n  wifi:\n  - name: Bakery\n    passphrase: !tag-planted",
	"/var/lib/cairn/config.d/space.yaml":        "cairn:\n  password:space-planted\n",
	"/var/lib/cairn/config.d/flow.yaml":         "cairn: {password:flow-planted}",
	"/var/lib/cairn/config.d/comma.yaml":        "cairn: {password: first,comma-planted}",
	"/var/lib/cairn/config.d/key.yaml":          "cairn: {pasword: key-planted, token: [list-planted]}",
}

// TestNativeLeaks plants secrets in broken manifests, charts, pods and config files, and searches all that a viewer can fetch.
func TestNativeLeaks(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	f := newFleet(t, first("safe", "10.88.0.213"))
	f.startAll()
	m := f.machine("safe")
	showsHealthy(t, m)
	shows(t, m, "kubectl get serviceaccounts", "default")
	does(t, m, `cairnctl kubeconfig --user ben > /tmp/ben && kubectl create clusterrolebinding ben --clusterrole cairn:machine-view --user ben
		mkdir -p /var/lib/cairn/config.d /var/lib/cairn/pod-manifests`)
	const viewer = "KUBECONFIG=/tmp/ben cairnctl --node safe"

	// The repository keeps Helm waiting, so that its command line can be read.
	asked := make(chan struct{}, 1)
	repo := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password == "repository-planted" && len(asked) == 0 {
			asked <- struct{}{}
		}
		select {
		case <-r.Context().Done():
		case <-t.Context().Done():
		}
	}))
	var err error
	repo.Listener, err = net.Listen("tcp4", "10.88.0.1:0")
	must(t, err)
	repo.Start()
	t.Cleanup(repo.Close)

	pods, err := os.ReadFile("testdata/leaking-pods.yaml")
	must(t, err)
	does(t, m, "kubectl apply -f -", string(pods),
		helmChart("pin", "chartContent: "+packedChart(t, "unquoted")+", valuesSecrets: [{name: db, keys: [values.yaml]}]"))
	for path, text := range brokenFiles {
		does(t, m, "cat > "+path, text)
	}
	showsProblemBy(t, m, viewer, problem.ChartFailed, "default/pin")
	showsProblemBy(t, m, viewer, problem.ManifestFailed, "number", `stringData\.pin must be text`)
	does(t, m, "kubectl apply -f -", helmChart("login", fmt.Sprintf("repo: %q, chart: a, authSecret: {name: db}, set: {key: set-planted}", repo.URL)))
	// Without these the test would prove nothing.
	for _, quoted := range []string{"requirepass", "probe-planted", "hook-planted", "stop-planted", "path-planted", "static-planted"} {
		shows(t, m, "cat /run/cairn/log/node.log*", quoted)
	}
	shows(t, m, "kubectl get events -o json", `as variable-planted`)
	select {
	case <-asked:
	case <-within(t, patience(m)).Done():
		t.Fatal("Helm has not asked the repository with the password")
	}

	search := func(what, text string) {
		t.Helper()
		for _, found := range plantedSecret.FindAllString(text, 5) {
			t.Errorf("%s has a secret: %s", what, found)
		}
	}
	search("Helm's command line", answers(t, m, "ps -o args | grep '^helm'", "^helm"))
	lines := []string{"status --verbose"}
	for _, command := range viewCommands(t) {
		lines = append(lines, command, command+" --output json")
	}
	for _, process := range strings.Fields("init kernel cairnd join store control node dns containerd") {
		lines = append(lines, "logs --lines -1 "+process)
	}
	for _, line := range lines {
		search(line, does(t, m, viewer+" "+line+" 2>&1 || true"))
	}
	search("the bundle", answers(t, m, viewer+" support --file - | tar -xzO", `(?s)executable file not found`))
	search("the metrics", does(t, m, "kubectl get --raw /api/v1/nodes/safe/proxy/metrics | grep ^cairn_"))
	search("the Node", does(t, m, "kubectl get node safe -o yaml"))
	search("the console", m.Console().Tail(m.Console().Len()))
	answers(t, m, viewer+" logs --lines -1 node", `create failed: \(secret\): executable file not found pod="default/command"`)
}

// viewCommands returns the commands of cairnctl that the level view allows, but for the bundle.
func viewCommands(t *testing.T) (commands []string) {
	t.Helper()
	levels, err := os.ReadFile("../../pkg/cmd/cairnctl/testdata/levels.txt")
	must(t, err)
	for _, match := range regexp.MustCompile(`(?m)^view {4}([a-z][a-z ]*)$`).FindAllStringSubmatch(string(levels), -1) {
		commands = append(commands, match[1])
	}
	if len(commands) < 20 {
		t.Fatalf("found only %q", commands)
	}
	return commands
}
