package runner

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

const offlineRecord = "/var/lib/cairn/node/offline.json.gz"

// offlineShop runs testdata/offline-shop.yaml.
type offlineShop struct {
	*fleet
	office, till1, till2 host
}

// TestNativeOffline loses the only server of a shop, and then the power. The tills must go on selling.
func TestNativeOffline(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	const url = "https://10.88.0.111:6443"
	s := openOfflineShop(t, first("back-room", "10.88.0.111"), agent("lane-1", "10.88.0.112", url), agent("lane-2", "10.88.0.113", url))
	_ = t.Run("the server dies", s.testServerDies) &&
		t.Run("power cut", s.testPowerCut) &&
		t.Run("the server returns", s.testServerReturns) &&
		t.Run("orderly shutdown", s.testShutdown)
}

// openOfflineShop returns when both tills sell, and have their records. Only the first one keeps Secrets.
func openOfflineShop(t *testing.T, office, till1, till2 fleetSpec) offlineShop {
	till1.config = strings.Replace(till1.config, "}", ", cluster: {offline_start: with-secrets}}", 1)
	f := newFleet(t, office, till1, till2)
	s := offlineShop{f, f.at(office.name), f.at(till1.name), f.at(till2.name)}
	s.startAll()
	ctx := within(t, 4*time.Minute)
	waitReady(ctx, t, s.access(ctx, t, office.name), office.name, till1.name, till2.name)
	shop, err := os.ReadFile("testdata/offline-shop.yaml")
	must(t, err)
	shows(t, s.office, "kubectl get serviceaccounts", "default")
	does(t, s.office, "kubectl apply -f -", strings.NewReplacer("lane-1", till1.name, "lane-2", till2.name).Replace(string(shop)))
	doesInPod(t, s.office, "ledger-0", "echo yesterday > /data/sales")
	doesInPod(t, s.office, "cards", "echo unsent > /spool/payment")
	doesInPod(t, s.office, "queue-0", "true")
	s.sells(t)
	s.recorded(t)
	for _, pod := range []string{"cards: .*Secret terminal", "queue-0: .*StatefulSet"} {
		showsProblem(t, s.till2, problem.PodNeedsServer, "default/"+pod)
	}
	lacks(t, does(t, s.till2, "zcat "+offlineRecord), `"kind":"Secret"`)
	return s
}

// recorded waits until both tills know all endpoints of the shop: one ledger, and three tills in each of two Services.
func (s offlineShop) recorded(t *testing.T) {
	t.Helper()
	for _, till := range []host{s.till1, s.till2} {
		shows(t, till, "zcat "+offlineRecord+` | grep -o '"ready":true[^}]*},"targetRef":{"kind":"Pod","namespace":"default"' | wc -l`, "^7$")
	}
}

// sells waits until the last sales of both tills have succeeded. They are so many that a dead endpoint would have been tried.
func (s offlineShop) sells(t *testing.T) {
	t.Helper()
	for _, till := range []host{s.till1, s.till2} {
		shows(t, till, "crictl logs --tail 8 $(crictl ps -q --name till)", `^(sold\s*){8}$`)
	}
}

// sellsAgain is sells for containers whose logs have earlier sales.
func (s offlineShop) sellsAgain(t *testing.T) {
	t.Helper()
	since := time.Now().UTC().Format(time.RFC3339Nano)
	for _, till := range []host{s.till1, s.till2} {
		shows(t, till, "crictl logs --since "+since+" $(crictl ps -q --name till)", `(sold\s*){8}$`)
	}
}

// powerOn starts the tills, and logs how long the first sale of the later one took.
func (s offlineShop) powerOn(t *testing.T) {
	t.Helper()
	on := time.Now()
	s.mustStart(s.specs["lane-1"])
	s.mustStart(s.specs["lane-2"])
	for _, till := range []host{s.till1, s.till2} {
		shows(t, till, "crictl logs $(crictl ps -q --name till)", "sold")
	}
	t.Logf("both tills sell %v after power-on", time.Since(on).Round(time.Second))
	s.sells(t)
}

func (s offlineShop) testServerDies(t *testing.T) {
	s.kill("back-room")
	s.sellsAgain(t)
	does(t, s.till2, "cairnctl restart dns")
	s.sellsAgain(t)
}

func (s offlineShop) testPowerCut(t *testing.T) {
	s.kill("lane-1")
	s.kill("lane-2")
	s.powerOn(t)
	showsProblem(t, s.till1, problem.RunsOffline, "runs 2 pods")
	showsProblem(t, s.till2, problem.PodWaitsForServer, "default/queue-0")
	lacks(t, does(t, s.till2, "crictl ps"), "queue|cards")
	shows(t, s.till2, "wget -q -T 2 -O - http://10.88.0.112:8080/sales", "^yesterday$") // the load balancer
	refusesOnlyKnownRequests(t, s.till1)
}

// knownRefusals are the requests that pods start without, though they get 503.
var knownRefusals = []string{
	"create events", "patch events", "create nodes", "patch nodes", "patch nodes/status", "get leases", "create leases", "update leases",
	"get pods", "patch pods/status", "delete pods",
	"list podcertificaterequests", "watch podcertificaterequests", "deletecollection resourceslices",
}

// refusesOnlyKnownRequests fails if a new Kubernetes asks for more than the record has.
func refusesOnlyKnownRequests(t *testing.T, m host) {
	t.Helper()
	log := does(t, m, "cairnctl logs node --lines -1 | grep 'the record has no answer'")
	refused := regexp.MustCompile(`request="([^"]+)"`).FindAllStringSubmatch(log, -1)
	if len(refused) == 0 {
		t.Errorf("the log names no request:\n%s", log)
	}
	for _, request := range refused {
		if !slices.Contains(knownRefusals, request[1]) {
			t.Errorf("%q got 503: add its objects to the record, or add it to knownRefusals if no pod needs it", request[1])
		}
	}
}

func (s offlineShop) testServerReturns(t *testing.T) {
	const containers = "crictl ps -q --name 'till|ledger' | sort"
	before := does(t, s.till1, containers) + does(t, s.till2, containers)
	s.mustStart(s.specs["back-room"])
	shows(t, s.office, inPod("cards", "/bin/busybox cat /spool/payment"), "^unsent$")
	shows(t, s.office, inPod("ledger-0", "/bin/busybox cat /var/run/secrets/kubernetes.io/serviceaccount/token"), "^eyJ")
	for _, till := range []host{s.till1, s.till2} {
		if found := showsHealthy(t, till); found.Has(problem.RunsOffline) {
			t.Errorf("the status still has %v", found)
		}
	}
	if after := does(t, s.till1, containers) + does(t, s.till2, containers); after != before {
		t.Errorf("the containers were\n%s\nand are\n%s", before, after)
	}
	s.sellsAgain(t)
	s.recorded(t)
}

// testShutdown switches the machines off one by one in the evening. In the morning the server does not start.
func (s offlineShop) testShutdown(t *testing.T) {
	s.powerOff(t, "lane-1")
	shows(t, s.till2, "zcat "+offlineRecord, `"name":"ledger-\w+-Absent"`)
	s.powerOff(t, "lane-2")
	s.kill("back-room")
	s.powerOn(t)

	// The cluster has replaced the pods that the shutdown ended.
	before := does(t, s.till1, "crictl ps -q --name ledger")
	s.mustStart(s.specs["back-room"])
	shows(t, s.till1, "crictl ps -q --name ledger | grep -v "+before, `^\w+$`)
	shows(t, s.till1, "crictl ps -q --name ledger | wc -l", "^1$")
	s.sells(t)
	lacks(t, doesInPod(t, s.office, "ledger-0", "/bin/busybox ls /data"), "twice")
}

func (s offlineShop) powerOff(t *testing.T, name string) {
	t.Helper()
	m := s.machine(name)
	_, _ = m.Run(within(t, time.Minute), "cairnctl poweroff") // the machine may end before the program does
	_, _, err := m.Console().Wait(within(t, 2*time.Minute), regexp.MustCompile(`^`+name+` ended`), 0)
	must(t, err)
}
