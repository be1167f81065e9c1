package runner

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/problem"
)

// brokenKubelet is an argument that the config check accepts and the kubelet refuses.
const brokenKubelet = "image-gc-high-threshold=200"

// office is a workstation outside a cluster. It has cairnctl as the README builds it, and a kubeconfig for each user.
type office struct {
	*fleet
	home string
}

// TestNativeRemote looks after a server and two agents that have no ssh. The process node of till-1 has never run.
func TestNativeRemote(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	home := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-o", home, "-tags", strings.Replace(binaries.Tags, "cairnimage ", "", 1), "../../pkg/cmd/cairnctl")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build cairnctl: %v\n%s", err, out)
	}
	const url = "https://10.88.0.171:6443"
	base, broken := first("base", "10.88.0.171"), agent("till-1", "10.88.0.172", url)
	base.config = strings.Replace(base.config, "}", ", cluster: {audit: true}}", 1)
	broken.config = strings.Replace(broken.config, "}", ", cluster: {kubelet_args: ["+brokenKubelet+"]}}", 1)
	o := office{newFleet(t, base, agent("till-2", "10.88.0.173", url)), home}
	o.startAll()
	waitReady(within(t, 3*time.Minute), t, o.access(within(t, 3*time.Minute), t, "base"), "base", "till-2")
	o.write(t, "ana", does(t, o.machine("base"), "cairnctl kubeconfig --user ana --group cairn:admins 2>/dev/null"))
	for _, user := range []string{"view", "operate", "nobody", "local"} {
		o.write(t, user, answers(t, o.as("ana"), "cairnctl --node base kubeconfig --user "+user+" 2>/dev/null", "client-key-data"))
	}
	does(t, o.machine("base"), `for level in view operate; do kubectl create clusterrolebinding $level-all --clusterrole cairn:machine-$level --user $level; done
		kubectl apply -f -`, `apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: one-till}
rules: [{apiGroups: [remote.cairn-os.io], resources: [nodes/exec], resourceNames: [till-2], verbs: [create, admin]}]`)
	does(t, o.machine("base"), "kubectl create clusterrolebinding one-till --clusterrole one-till --user local")

	if !t.Run("mend a node", func(t *testing.T) { o.testMend(t, broken) }) {
		return
	}
	t.Run("levels", o.testLevels)
	t.Run("all", o.testAll)
	t.Run("follow", o.testFollow)
	t.Run("behind NAT, with its processes down", o.testBehindNAT)
	t.Run("first ssh key", o.testFirstKey)
	t.Run("try cuts the link", o.testTry)
	t.Run("store restore stops the API server", o.testOwnServer)
	t.Run("audit", o.testAudit)
	t.Run("removed machine", o.testRemoved)
}

func (o office) write(t *testing.T, name, text string) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(o.home, name), []byte(text), 0o600))
}

// as returns the workstation with the kubeconfig of a user.
func (o office) as(user string) desk {
	return desk{ownShell{o.home, []string{"PATH=" + o.home + ":" + os.Getenv("PATH"), "KUBECONFIG=" + user}}}
}

// desk is a shell whose output lacks asides.
type desk struct{ ownShell }

// asides may come at any place: as with ssh, standard output and standard error can overtake each other.
var asides = regexp.MustCompile(`(?m)^(warning: |Waiting for ).*\n`)

func (d desk) Run(ctx context.Context, line string) (string, error) {
	out, err := d.ownShell.Run(ctx, line)
	return asides.ReplaceAllString(out, ""), err
}

// configOf returns the config file that a machine was given, of which head office has a copy.
func (o office) configOf(t *testing.T, name string) string {
	t.Helper()
	return does(t, o.machine(name), "cat /var/lib/cairn/config.yaml") + "\n"
}

func (o office) testMend(t *testing.T, broken fleetSpec) {
	mayRestart(t, broken.name, "node")
	o.mustStart(broken)
	showsProblemBy(t, o.as("view"), "cairnctl --node till-1", problem.ProcessCrashing, "^process node: .*imageGCHighThresholdPercent", "cairnctl logs node")
	shows(t, o.as("view"), "cairnctl --node till-1 logs node", `imageGCHighThresholdPercent.* 200`)
	answers(t, o.as("view"), "cairnctl --node till-1 config show", brokenKubelet)

	mended := strings.Replace(o.configOf(t, "till-1"), brokenKubelet, "image-gc-high-threshold=90", 1)
	o.write(t, "typo.yaml", mended+"hostnam: a\n")
	fails(t, o.as("ana"), "cairnctl --node till-1 config apply typo.yaml", `(?s)nothing is changed.*typo.yaml:\d+: hostnam: unknown key.*exit 1`)
	answers(t, o.as("ana"), "cairnctl --node till-1 config print", brokenKubelet)
	o.write(t, "till-1.yaml", mended)
	answers(t, o.as("ana"), "cairnctl --node till-1 config apply till-1.yaml", `(?s)threshold=90.*restart: node.$`)
	shows(t, o.as("view"), "cairnctl --node till-1 status", `^Healthy`)

	answers(t, o.as("operate"), "cairnctl --node till-1 reboot", `^$`)
	_, _, err := o.machine("till-1").Console().Wait(within(t, time.Minute), regexp.MustCompile(`^till-1 ended: code 3`), 0)
	must(t, err)
	again := o.specs["till-1"] // a machine in namespaces gets its file anew at each start
	again.config = strings.Replace(again.config, "=200", "=90", 1)
	o.mustStart(again)
	shows(t, o.as("view"), "cairnctl --node till-1 status", `^Healthy`)
	answers(t, o.as("view"), "cairnctl --node till-1 logs init --previous", `(?m)^Kept by .* reboot at `)
	answers(t, o.as("view"), "cairnctl --node till-1 support", `Saved as cairn-support-till-1-\w+\.tar\.gz\.$`)
	answers(t, o.as("view"), "tar -xzf cairn-support-*.tar.gz && cat cairn-support-*/status.txt cairn-support-*/config/show.txt",
		`(?s)Host +till-1,.*image-gc-high-threshold=90`)
	fails(t, o.as("view"), "grep -r "+agentToken+" cairn-support-*/", `^\nexit 1$`)
}

func (o office) testLevels(t *testing.T) {
	before := o.configOf(t, "base")
	for _, user := range []string{"view", "operate"} {
		for _, line := range []string{
			"config apply till-1.yaml --reboot", "config print", "config confirm", "reset --yes", "poweroff", "stop cairnd", // change
			"token show server", "kubeconfig --user x --group cairn:admins", "backup --output-file stolen", // read a secret
			"store verify /etc/shadow", "volumes /etc", "release verify /etc", "release serve /", // read a file
			"upgrade --source file:///var/tmp", "store snapshot --output-file /etc/x", "install --config http://10.88.0.1/x", // write or run one
		} {
			fails(t, o.as(user), "cairnctl --node base "+line, `^cairnctl: this command line needs the level admin, and you have `+user+` .*\nexit 1$`)
		}
		fails(t, o.as(user), "cairnctl --node base logs ../../../var/log/cairn/audit", `^cairnctl: .*no log.*\nexit 1$`)
		fails(t, o.as(user), "cairnctl --node base help ../../../../etc/passwd", `no help for`)
		fails(t, o.as(user), "cairnctl --node base 'version; id'", `unknown command`)
		fails(t, o.as(user), "cairnctl --node base --node till-2 poweroff", `--node works only`)
	}
	if o.configOf(t, "base") != before {
		t.Error("the server's config file has changed")
	}
	answers(t, o.as("view"), "ls", `^(?:[^s]\S*(\n|$))+$`) // no backup, and no part of one
	fails(t, o.as("view"), "cairnctl --node base restart dns", `needs the level operate`)
	answers(t, o.as("operate"), "cairnctl --node base store snapshot", `^Snapshot snapshot-`)
	fails(t, o.as("operate"), "cairnctl --node base rollback", `cannot be upgraded: it has no slots`)
	fails(t, o.as("nobody"), "cairnctl --node base status", `(?s)"nobody" cannot create.*cairn:machine-view.*exit 1`)
	answers(t, o.as("local"), "cairnctl --node till-2 config apply --dry-run", `No setting differs.$`)
	fails(t, o.as("local"), "cairnctl --node base version", `"local" cannot create`)
	fails(t, o.as("ana"), "cairnctl --node till-9 version", `no server or agent named "till-9"`)
	// A stolen agent's certificate grants nothing.
	fails(t, o.machine("till-2"), "cairnctl --node base --kubeconfig /run/cairn/node/kubelet-client.kubeconfig version", `"system:node:till-2" cannot create`)
}

func (o office) testAll(t *testing.T) {
	answers(t, o.as("view"), "cairnctl --node all version | sort", `^base: \d\S+\ntill-1: \d\S+\ntill-2: \d\S+$`)
	fails(t, o.as("view"), "cairnctl --node all store status", `(?s)till-2: cairnctl: .*exit [13]$`)
	var all map[string]status.Status
	must(t, json.Unmarshal([]byte(shows(t, o.as("view"), "cairnctl --node all status -o json 2>/dev/null", `^\{`)), &all))
	for _, name := range []string{"base", "till-1", "till-2"} {
		if st := all[name]; st.Hostname != name || len(st.Links) != 1 || st.Links[0].Problem != "" {
			t.Errorf("the status of %s has the hostname %q and the links %v; want one that is up", name, st.Hostname, st.Links)
		}
	}
	shows(t, o.machine("base"), "cairnctl --node all version | wc -l", `^3$`) // with the server's own kubeconfig
	o.write(t, "passphrase", "oven tulip gravel window")
	answers(t, o.as("ana"), "cairnctl --node base backup --passphrase-file passphrase --output-file base.age && cairnctl backup verify base.age -i passphrase",
		`(?s)Saved as base.age.*base.*[^\d]$`)
}

// testFollow reads a line that is written after the command began, and then interrupts the command.
func (o office) testFollow(t *testing.T) {
	follow := o.as("view").command(within(t, time.Minute), "exec cairnctl --node till-2 logs cairnd --follow --lines 1")
	out, err := follow.StdoutPipe()
	must(t, err)
	must(t, follow.Start())
	lines := bufio.NewScanner(out)
	lines.Scan()
	answers(t, o.as("operate"), "cairnctl --node till-2 config generations", `in use`)
	found := false
	for !found && lines.Scan() {
		found = strings.Contains(lines.Text(), `user=operate level=operate command="config generations"`)
	}
	must(t, lines.Err())
	if !found {
		t.Error("the followed log lacks the operator's command")
	}
	must(t, follow.Process.Signal(os.Interrupt))
	must(t, follow.Wait())
	shows(t, o.machine("till-2"), "ps"+countLines("[c]airnctl logs"), `^0$`)
}

// testBehindNAT has an agent connect from an address that the cluster does not know, and take no connection.
func (o office) testBehindNAT(t *testing.T) {
	does(t, o.machine("till-2"), "ip address add 10.88.0.179/32 dev eth0; nft -f -", `table ip shop-router {
		chain out { type nat hook postrouting priority 0; ip daddr 10.88.0.171 tcp dport 6443 snat to 10.88.0.179; }
		chain in { type filter hook input priority -50; iifname eth0 ct state new drop; }
	}`)
	for _, process := range []string{"node", "containerd", "dns"} {
		answers(t, o.as("ana"), "cairnctl --node till-2 stop "+process, ` stops\. `)
	}
	answers(t, o.as("operate"), "cairnctl --node till-2 restart cairnd", `^cairnd restarts[^\n]*$`)
	shows(t, o.as("view"), "cairnctl --node base logs control --lines -1", `machine is connected.*node=till-2 remote=10\.88\.0\.179`)
	showsError(t, o.as("view"), "cairnctl --node till-2 status --verbose", `(?s)containerd +stopped.*node +stopped.*dns +stopped`)
	does(t, o.machine("till-2"), "nft delete table ip shop-router") // the pod network needs more than a link
	for _, process := range []string{"containerd", "node", "dns"} {
		answers(t, o.as("operate"), "cairnctl --node till-2 start "+process, ` starts\. `)
	}
	shows(t, o.as("view"), "cairnctl --node till-2 status", `^Healthy`)
}

// testFirstKey expects the result of a command that restarts cairnd, which runs it.
func (o office) testFirstKey(t *testing.T) {
	const banner = "{ timeout 3 nc 127.0.0.1 22 </dev/null || true; } | head -c 7; echo ."
	m := o.machine("till-1")
	shows(t, m, banner, `(^|\n)\.$`)
	o.write(t, "key.yaml", o.configOf(t, "till-1")+"ssh_authorized_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t ana]\n")
	answers(t, o.as("ana"), "cairnctl --node till-1 config apply - < key.yaml", `restart: cairnd.$`)
	shows(t, m, banner+"; cat /root/.ssh/authorized_keys", `(?s)^SSH-2.0.*Zc6t ana`)
	shows(t, o.as("view"), "cairnctl --node till-1 status --verbose", `sshd +ready`)
	answers(t, o.as("ana"), "cairnctl --node till-1 config apply till-1.yaml --replace", `restart: cairnd.$`)
	shows(t, m, banner+"; cairnctl status --verbose"+countLines("^sshd"), `(^|\n)\.\n0$`)
}

func (o office) testTry(t *testing.T) {
	good := o.configOf(t, "till-1")
	o.write(t, "cut.yaml", strings.NewReplacer("10.88.0.172", "10.77.0.172", "gateway: 10.88.", "gateway: 10.77.").Replace(good))
	shows(t, o.as("view"), "cairnctl --node till-1 version", `^\d`)
	// The answer arrives late if the old address is back before the server gives up.
	answers(t, o.as("ana"), "cairnctl --node till-1 config apply cut.yaml --try 10s", `(?s)10\.77\.0\.172.*comes back in 10s|comes back in 10s.*10\.77\.0\.172`)
	_, _, err := o.machine("till-1").Console().Wait(within(t, time.Minute), regexp.MustCompile(`the old one comes back`), 0)
	must(t, err)
	shows(t, o.as("view"), "cairnctl --node till-1 status", `(?s)^Healthy.*Config +generation.*10\.88\.0\.172`)

	// A new address that works can be confirmed.
	o.write(t, "moved.yaml", strings.Replace(good, "10.88.0.172", "10.88.0.174", 1))
	// The end of the answer may be lost with the old address.
	answers(t, o.as("ana"), "timeout 10 cairnctl --node till-1 config apply moved.yaml --try 5m || [ $? = 124 ]", `10\.88\.0\.174`)
	shows(t, o.as("view"), "timeout 15 cairnctl --node till-1 status", `(?s)ON TRIAL.*10\.88\.0\.174`)
	answers(t, o.as("ana"), "cairnctl --node till-1 config confirm", `is confirmed`)
}

// testOwnServer runs a command that stops the API server which carries it. Nobody could start that again from outside.
func (o office) testOwnServer(t *testing.T) {
	base := o.machine("base")
	answers(t, o.as("ana"), "cairnctl --node base store snapshot --output-file /var/tmp/before.db", `Copied to`)
	does(t, base, "kubectl create configmap later")
	fails(t, o.as("ana"), "cairnctl --node base store restore /var/tmp/before.db --yes", `(?s)Stopping control.*connection was lost.*continues.*exit 3`)
	shows(t, o.as("view"), "cairnctl --node base logs cairnd", `command="store restore" code=0`)
	showsError(t, base, "kubectl get configmap later", `not found`)
	shows(t, o.as("view"), "cairnctl --node all version", `^(\S+: \d\S+(\n|$)){3}$`)
}

func (o office) testAudit(t *testing.T) {
	var entries []string
	for line := range strings.Lines(does(t, o.machine("base"), "grep -E 'remote.cairn-os.io|cairnctl:' /var/log/cairn/audit.log")) {
		var e struct {
			RequestURI             string
			User, ImpersonatedUser struct{ Username string }
			ResponseStatus         struct{ Code int }
			Annotations            map[string]string
		}
		must(t, json.Unmarshal([]byte(line), &e))
		request := strings.NewReplacer("/apis/remote.cairn-os.io/v1/nodes/", "", "/exec?arg=", " ", "&arg=", " ").Replace(e.RequestURI)
		entries = append(entries, fmt.Sprintf("%s (%s) %s: %d %s", e.User.Username, e.Annotations["remote.cairn-os.io/level"], request,
			e.ResponseStatus.Code, e.Annotations["remote.cairn-os.io/exit-code"]), e.ImpersonatedUser.Username)
	}
	for _, want := range []string{
		"view (view) till-1 status: 200 1", "view (view) till-1 logs node: 200 0", "ana (admin) till-1 config apply -: 200 0",
		"operate (operate) till-1 reboot: 200 0", "view (view) till-1 support --file%3D-: 200 0",
		"view (view) base poweroff: 200 1", "nobody () base status: 403 ",
		"cairnctl:ana", // what her command did in the API
	} {
		if !slices.Contains(entries, want) {
			t.Errorf("the audit log lacks %q", want)
		}
	}
}

// testRemoved deletes a Node. Its machine must not get the commands for a later one of that name.
func (o office) testRemoved(t *testing.T) {
	answers(t, o.as("ana"), "cairnctl --node till-2 stop node", ` stops\. `) // it would join again
	does(t, o.machine("base"), "kubectl delete node till-2")
	showsError(t, o.as("ana"), "cairnctl --node till-2 version", `no server or agent named "till-2"`)
	showsProblem(t, o.machine("till-2"), problem.RemoteLinkDown, `10\.88\.0\.171:6443: .*403`)
}
