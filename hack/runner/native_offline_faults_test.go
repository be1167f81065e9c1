package runner

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

// movers returns a StatefulSet and a Deployment, each with a Service of its name. Their pods follow the label movers=here.
func movers() []string {
	var all []string
	for kind, name := range map[string]string{"StatefulSet": "mover", "Deployment": "offer"} {
		all = append(all, fmt.Sprintf(`{apiVersion: apps/v1, kind: %s, metadata: {name: %[2]s}, spec: {selector: {matchLabels: {app: %[2]s}},
  template: {metadata: {labels: {app: %[2]s}}, spec: {nodeSelector: {movers: here}, terminationGracePeriodSeconds: 1,
  containers: [{name: %[2]s, image: "cairn.local/hello:1"}]}}}}`, kind, name), serviceOfApp(name, name, ""))
	}
	return all
}

// serviceOfApp returns a Service on port 8080, with more entries in its spec.
func serviceOfApp(name, app, more string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: %s}, ports: [{port: 8080}], %s}}", name, app, more)
}

// records waits until a machine's record has a pattern of grep.
func records(t *testing.T, m host, pattern string) {
	t.Helper()
	shows(t, m, "zcat "+offlineRecord+" | grep -c '"+pattern+"'", "^1$")
}

// readyEndpoint matches an endpoint in a record, by the beginning of its pod's name.
func readyEndpoint(pod string) string {
	return `"ready":true[^}]*},"targetRef":{"kind":"Pod","namespace":"default","name":"` + pod
}

// fetchIn returns the command line by which a container gets a page, without a server.
func fetchIn(container, url string) string {
	return "crictl exec $(crictl ps -q --name " + container + ") /bin/busybox wget -q -T 5 -O - http://" + url
}

// TestNativeOfflineFaults has a till start from a record that the cluster has left behind, in dual stack. Then records are damaged, and a
// till is removed.
func TestNativeOfflineFaults(t *testing.T) {
	lane.Long(t, 8, lane.Native)
	const url = "https://10.88.0.121:6443"
	specs := []fleetSpec{
		{name: "depot", address: "10.88.0.121", config: podNetwork{backend: "vxlan", dual: true}.config()},
		agent("aisle-1", "10.88.0.122", url), agent("aisle-2", "10.88.0.123", url),
	}
	for i := range specs {
		specs[i].address6 = "fd00:88::" + strings.TrimPrefix(specs[i].address, "10.88.0.")
	}
	s := openOfflineShop(t, specs[0], specs[1], specs[2])
	does(t, s.office, "kubectl label node aisle-1 movers=here; kubectl apply -f -", append(movers(), serviceOfApp("ledger6", "ledger", "ipFamilies: [IPv6]"))...)
	for _, till := range []host{s.till1, s.till2} {
		for _, pattern := range []string{readyEndpoint("mover-0"), readyEndpoint("offer-"), `"name":"ledger6-`} {
			records(t, till, pattern)
		}
	}
	_ = t.Run("a till dies before the server", s.testTillDiesFirst) &&
		t.Run("node restarts", s.testNodeRestarts) &&
		t.Run("changes follow", s.testChangesFollow) &&
		t.Run("bad records and a removed till", s.testBadRecords)
}

// testTillDiesFirst lets the cluster replace a till's pods. That till comes back with an expired certificate, and the other one never restarts.
func (s offlineShop) testTillDiesFirst(t *testing.T) {
	s.kill("aisle-1")
	does(t, s.office, `kubectl label node aisle-1 movers-; kubectl label node aisle-2 movers=here
		kubectl patch secret terminal -p '{"stringData": {"note": "changed"}}'`)
	records(t, s.till2, `"name":"ledger6-[a-z0-9]*-Absent"`)
	does(t, s.office, "kubectl delete pods -l 'app in (mover, offer)' --field-selector spec.nodeName=aisle-1 --force")
	shows(t, s.till2, "crictl ps -q --name 'mover|offer' | wc -l", "^2$")
	records(t, s.till2, readyEndpoint(`mover-0","uid":"`+does(t, s.office, "kubectl get pod mover-0 -o jsonpath={.metadata.uid}")))
	s.kill("depot")
	s.expireCertificate(t, "aisle-1", "depot")
	s.mustStart(s.specs["aisle-1"])
	s.sellsAgain(t)
	for _, till := range []host{s.till1, s.till2} {
		shows(t, till, fetchIn("till", "ledger6:8080/sales"), "^yesterday$")
	}
	shows(t, s.till1, fetchIn("till", "offer:8080"), HelloText)
	showsProblem(t, s.till1, problem.PodWaitsForServer, "default/mover-0")
	lacks(t, does(t, s.till1, "crictl ps"), "mover")
	refusesOnlyKnownRequests(t, s.till1)
}

// expireCertificate replaces the client certificate of an agent that is off with one that ended yesterday.
func (f *fleet) expireCertificate(t *testing.T, agent, server string) {
	t.Helper()
	caFile := pki.PairFile(filepath.Join(f.dir, server, layout.ServerTLSDir), pki.ClientCA)
	ca, err := tls.LoadX509KeyPair(caFile, caFile)
	must(t, err)
	file := pki.PairFile(filepath.Join(f.dir, agent, layout.AgentTLSDir), pki.KubeletClient)
	own, err := tls.LoadX509KeyPair(file, file)
	must(t, err)
	own.Leaf.NotBefore, own.Leaf.NotAfter = time.Now().AddDate(-1, 0, -1), time.Now().AddDate(0, 0, -1)
	expired, err := x509.CreateCertificate(rand.Reader, own.Leaf, ca.Leaf, own.Leaf.PublicKey, ca.PrivateKey)
	must(t, err)
	pair, err := pki.EncodePair(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: expired}), own.PrivateKey.(*ecdsa.PrivateKey))
	must(t, err)
	must(t, os.WriteFile(file, pair, 0o600))
}

// testNodeRestarts does that on a till that has started from its record, and on one whose pods would wait after a boot.
func (s offlineShop) testNodeRestarts(t *testing.T) {
	containers := func() string {
		return does(t, s.till1, "crictl ps -q | sort") + does(t, s.till2, "crictl ps -q | sort")
	}
	before := containers()
	for _, till := range []host{s.till1, s.till2} {
		does(t, till, "cairnctl restart node")
	}
	showsProblem(t, s.till1, problem.PodWaitsForServer, "default/mover-0")
	awaitProblems(t, s.till2, "cairnctl", func(all problem.List) error {
		return unless(all.Has(problem.RunsOffline) && !all.Has(problem.PodWaitsForServer), "want that all pods run, but there are %v", all)
	})
	s.sellsAgain(t)
	if after := containers(); after != before {
		t.Errorf("the containers were\n%s\nand are\n%s", before, after)
	}
	// Only a kubelet that knows the pod and its Secret starts it again.
	cards := does(t, s.till2, "crictl ps -q --name cards")
	does(t, s.till2, "crictl stop --timeout 0 "+cards)
	shows(t, s.till2, "crictl ps -q --name cards | grep -v "+cards, `^\w+$`)
}

func (s offlineShop) testChangesFollow(t *testing.T) {
	ledger, returned := does(t, s.till1, "crictl ps -q --name ledger"), time.Now().UTC().Format(time.RFC3339)
	s.mustStart(s.specs["depot"])
	shows(t, s.till1, "crictl ps -q --name 'mover|offer' | wc -l", "^0$")
	for _, moved := range []string{"mover", "offer"} {
		shows(t, s.till1, fetchIn("till", moved+":8080"), HelloText)
	}
	shows(t, s.office, inPod("ledger-0", "/bin/busybox cat /terminal/note"), "^changed$")
	for _, till := range []host{s.till1, s.till2} {
		if found := showsHealthy(t, till); found.Has(problem.RunsOffline) {
			t.Errorf("the status still has %v", found)
		}
	}
	answers(t, s.till1, "crictl ps -q --name ledger", "^"+ledger+"$")
	if since := does(t, s.office, `kubectl get node aisle-2 -o jsonpath='{.status.conditions[?(@.type=="Ready")].lastTransitionTime}'`); since >= returned {
		t.Errorf("aisle-2 has served all the time, but is Ready only since %s; the server returned at %s", since, returned)
	}
	s.sellsAgain(t)
}

// testBadRecords boots the first till with the record of the second one, and then with half of it. The second one's Node is deleted while
// it is off, so it learns of that only after it has started its pods.
func (s offlineShop) testBadRecords(t *testing.T) {
	s.kill("aisle-1")
	s.kill("aisle-2")
	does(t, s.office, "kubectl delete node aisle-2 --timeout 2m")
	s.kill("depot")
	foreign, err := os.ReadFile(filepath.Join(s.dir, "aisle-2", offlineRecord))
	must(t, err)
	startWith := func(record []byte, complaint string) {
		must(t, os.WriteFile(filepath.Join(s.dir, "aisle-1", offlineRecord), record, 0o600))
		shows(t, s.mustStart(s.specs["aisle-1"]), "cairnctl logs node --lines -1 | grep 'offline record'", complaint)
	}
	startWith(foreign, "another node")
	s.mustStart(s.specs["aisle-2"])
	shows(t, s.till2, "crictl ps -q --name till", `^\w+$`)
	answers(t, s.till1, "crictl ps -q", "^$")
	s.kill("aisle-1")
	startWith(foreign[:len(foreign)/2], "unexpected EOF")

	s.mustStart(s.specs["depot"])
	shows(t, s.till1, "crictl logs --tail 1 $(crictl ps -q --name till)", "^sold$")
	records(t, s.till1, `"node":"aisle-1"`)
	shows(t, s.till2, "crictl ps -q", "^$")
	fails(t, s.till2, "ls "+offlineRecord, "No such file")
}

// TestNativeOfflineTrial boots a server without a quorum, and an agent with a release on trial. Both run their pods, and that confirms nothing.
func TestNativeOfflineTrial(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	const url = "https://10.88.0.124:6443"
	built := builtImage(t)
	r := newBridgeReleases(t, vary(t, built, variant.Variant{Version: nextVersion}))
	servers := []fleetSpec{first("vault-1", "10.88.0.124"), server("vault-2", "10.88.0.125", url)}
	for i := range servers { // without that add-on, a record does not know that there are no policies
		servers[i].config = strings.Replace(servers[i].config, "{", "{cluster: {disable: [network-policy, traefik]}, ", 1)
	}
	witness, pilot := server("vault-3", "10.88.0.126", url), agent("pilot", "10.88.0.127", url)
	witness.config = strings.Replace(witness.config, "role: server", "role: witness", 1)
	pilot.upgrades(t, built, fmt.Sprintf("upgrade: {source: %q}, health: {settle: 5s, deadline: 2m}", r.url))
	f := newFleet(t, servers[0], servers[1], witness, pilot)
	f.startAll()
	ctx := within(t, 5*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "vault-1"), "vault-1", "vault-2", "pilot")
	f.waitVoters(ctx, t, "vault-1", "vault-1", "vault-2", "vault-3")
	office, till := f.at("vault-1"), f.at("pilot")
	does(t, office, "kubectl apply -f -", serviceOfApp("web", "web", ""), `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web},
  spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 1,
  containers: [{name: web, image: "cairn.local/hello:1"}]}}}}`)
	for _, m := range []host{office, till} {
		shows(t, m, "zcat "+offlineRecord+" | grep -o '"+readyEndpoint("web-")+"' | wc -l", "^3$")
	}
	awaitReboot := func() {
		_, _, err := f.machine("pilot").Console().Wait(within(t, 5*time.Minute), regexp.MustCompile(`^pilot ended: code 3$`), 0)
		must(t, err)
	}
	serves := func(m host) {
		showsProblem(t, m, problem.RunsOffline, "runs 1 pod ")
		shows(t, m, fetchIn("web", "web:8080"), HelloText)
		t.Logf("%s serves %.0f s after power-on", m.Name(), time.Since(f.machine(m.Name()).PowerOn()).Seconds())
	}

	awaitIdle(t, till)
	does(t, till, "cairnctl upgrade --to "+nextVersion)
	awaitReboot()
	for _, name := range []string{"vault-1", "vault-2", "vault-3"} {
		f.kill(name)
	}
	f.mustStart(servers[0])
	f.mustStart(pilot)
	serves(till)
	if st := upgradesOf(t, till); st.Slot != slot.B {
		t.Fatalf("it runs slot %s; want the trial", st.Slot)
	}
	serves(office)
	awaitReboot()
	f.mustStart(pilot)
	if st := awaitRollback(t, till, nextVersion, slot.A); st.Last.Reason != history.Health {
		t.Errorf("%s; want a rollback for its health", st.Last.Describe())
	}
	serves(till)

	web := does(t, office, "crictl ps -q --name web")
	f.mustStart(servers[1])
	awaitProblems(t, office, "cairnctl", func(all problem.List) error { return unless(!all.Has(problem.RunsOffline), "there are %v", all) })
	shows(t, office, "kubectl get pods -l app=web --field-selector spec.nodeName=vault-1 --no-headers", `1/1 +Running +1 `)
	answers(t, office, "crictl ps -q --name web", "^"+web+"$")
}
