package runner

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	firstURL  = "https://10.88.0.11:6443"
	secondURL = "https://10.88.0.12:6443"
)

// TestNativeCluster forms a cluster of three servers and an agent from one cloud-config each, uses it, takes its
// first server away for good, and cuts the power of all at once.
func TestNativeCluster(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	f := newFleet(t,
		first("shop-1", "10.88.0.11"), server("shop-2", "10.88.0.12", firstURL), server("shop-3", "10.88.0.13", firstURL),
		agent("scale", "10.88.0.21", firstURL))
	begin := time.Now()
	f.startAll()
	c := f.access(within(t, 3*time.Minute), t, "shop-1")
	if !t.Run("forms", func(t *testing.T) { testForms(t, f, c, begin) }) {
		return
	}
	t.Run("pods reach each other", func(t *testing.T) { testPodNetwork(t, f, c) })
	t.Run("open ports", func(t *testing.T) { testScan(t, f, c) })
	t.Run("logs, exec and port-forward", func(t *testing.T) { testFirewalledKubelet(t, f, c) })
	t.Run("labels and taints follow", func(t *testing.T) { testDeclared(t, f, c) })
	t.Run("refusals", func(t *testing.T) { testRefusals(t, f) })
	if !t.Run("first server lost", func(t *testing.T) { testFirstServerLost(t, f) }) {
		return
	}
	t.Run("power cut of all", func(t *testing.T) { testPowerCutOfAll(t, f) })
}

// testForms expects four Ready nodes, three voters and a Deployment on all of them.
func testForms(t *testing.T, f *fleet, c *Cluster, begin time.Time) {
	ctx := within(t, 4*time.Minute)
	offset := time.Since(begin)
	for name, at := range waitReady(ctx, t, c, "shop-1", "shop-2", "shop-3", "scale") {
		t.Logf("%s Ready %.1f s after power-on", name, (offset + at).Seconds())
	}
	f.waitVoters(ctx, t, "shop-1", "shop-1", "shop-2", "shop-3")
	t.Logf("three voters %.1f s after power-on", time.Since(begin).Seconds())
	deploySpread(ctx, t, c, "spread", 8)
	pods := waitPods(ctx, t, c, "spread", 8)
	t.Logf("8 pods ready on %d nodes %.1f s after power-on", len(pods), time.Since(begin).Seconds())
	if len(pods) != 4 {
		t.Errorf("the Deployment is on %d nodes; want all 4", len(pods))
	}
}

// testPodNetwork asks pods on other nodes from pods and from nodes, and through the Service.
func testPodNetwork(t *testing.T, f *fleet, c *Cluster) {
	ctx := within(t, 2*time.Minute)
	pods := waitPods(ctx, t, c, "spread", 8)
	service, err := c.CoreV1().Services(namespace).Get(ctx, "spread", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	fetch := "/bin/busybox wget -qO- -T 5 http://%s/"
	from := pods["scale"]
	for node, to := range pods {
		line := fmt.Sprintf(fetch, to.Status.PodIP+":8080")
		if out := f.run(ctx, t, "shop-1", "kubectl exec "+from.Name+" -- "+line); !strings.Contains(out, HelloText) {
			t.Errorf("the pod on scale gets from the pod on %s: %q", node, out)
		}
		if out := f.run(ctx, t, "shop-2", "wget -qO- -T 5 http://"+to.Status.PodIP+":8080/"); !strings.Contains(out, HelloText) {
			t.Errorf("node shop-2 gets from the pod on %s: %q", node, out)
		}
	}
	waitService(t, f.machine("scale"), service.Spec.ClusterIP)
	for range 5 {
		if out := f.run(ctx, t, "shop-1", "kubectl exec "+from.Name+" -- "+fmt.Sprintf(fetch, service.Spec.ClusterIP)); !strings.Contains(out, HelloText) {
			t.Errorf("the pod on scale gets from the Service: %q", out)
		}
	}
}

// testFirewalledKubelet drops what comes to an agent's kubelet port and uses everything that needs the kubelet.
func testFirewalledKubelet(t *testing.T, f *fleet, c *Cluster) {
	ctx := within(t, 2*time.Minute)
	link := f.machine("scale").node.Link()
	if err := link.FirewallPort(10250); err != nil {
		t.Fatal(err)
	}
	pod := waitPods(ctx, t, c, "spread", 8)["scale"]
	for _, name := range []string{"shop-1", "shop-2", "shop-3"} {
		if out := f.run(ctx, t, name, "kubectl exec "+pod.Name+" -- /bin/busybox echo from-inside"); !strings.Contains(out, "from-inside") {
			t.Errorf("exec by %s: %q", name, out)
		}
		f.run(ctx, t, name, "kubectl logs "+pod.Name)
	}
	following, stop := context.WithCancel(ctx)
	defer stop()
	forward := kubectl(following, t, f.machine("shop-2"), "port-forward", pod.Name, ":8080")
	out, err := forward.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := forward.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	match := regexp.MustCompile(`127\.0\.0\.1:(\d+)`).FindStringSubmatch(line)
	if match == nil {
		t.Fatalf("port-forward says %q, %v", line, err)
	}
	if err := FetchPage(ctx, "http://"+match[0]+"/"); err != nil {
		t.Error(err)
	}
	stop()
	_ = forward.Wait() // It was told to end.
}

// testDeclared gives the agent a label and a taint in its configuration, and takes them out again. A label set by hand stays.
func testDeclared(t *testing.T, f *fleet, c *Cluster) {
	ctx, scale := within(t, 2*time.Minute), f.machine("scale")
	does(t, f.machine("shop-1"), "kubectl label node scale by-hand=stays")
	own := does(t, scale, "cat /var/lib/cairn/config.yaml")
	does(t, scale, "cairnctl config apply -", edited(t, own, "cairn:\n", "cairn:\n  labels: {shelf: '7'}\n  taints: ['wet:PreferNoSchedule']\n"))
	waitDeclared(ctx, t, c, "scale", map[string]string{"shelf": "7"}, []corev1.Taint{{Key: "wet", Effect: corev1.TaintEffectPreferNoSchedule}})
	does(t, scale, "cairnctl config apply --replace -", own)
	waitDeclared(ctx, t, c, "scale", nil, nil)
	shows(t, f.machine("shop-1"), "kubectl get nodes -l node-role.kubernetes.io/control-plane -o name | xargs", "^node/shop-1 node/shop-2 node/shop-3$")
}

// testRefusals starts machines that must not come in, and reads the reason on their console and in their status.
func testRefusals(t *testing.T, f *fleet) {
	ctx := within(t, 3*time.Minute)
	text := strings.TrimSpace(f.run(ctx, t, "shop-1", "cairnctl token create"))
	hash, rest, ok := strings.Cut(text, "::")
	if !ok || !strings.HasPrefix(hash, "K10") {
		t.Fatalf("cairnctl token create says %q", text)
	}
	wrongHash := "K10" + strings.Repeat("0", len(hash)-3) + "::" + rest
	expired := strings.TrimSpace(f.run(ctx, t, "shop-1", "cairnctl token create --role agent --ttl 1s"))
	refusals := []struct{ name, config, want string }{
		{"wrong secret", "cairn: {server_url: " + secondURL + ", token: not-the-secret-of-this-shop}", `does not accept the token`},
		{"wrong CA", fmt.Sprintf("cairn: {server_url: %s, token: %q}", secondURL, wrongHash), `belongs to another cluster`},
		{"expired token", fmt.Sprintf("cairn: {server_url: %s, token: %q}", secondURL, expired), `the token \S+ expired at`},
		{"agent token for a server", fmt.Sprintf("cairn: {role: server, server_url: %s, token: %q}", secondURL, text), `admits agents only`},
		{"two machines of one name", "hostname: scale\n" + agent("", "", secondURL).config, `two nodes with one name`},
	}
	var strangers []*Native // all start at once, because the console has a new reason only every 10 s
	for i, tt := range refusals {
		m := f.mustStart(fleetSpec{name: fmt.Sprint("stranger-", i), address: fmt.Sprint("10.88.0.", 31+i), config: tt.config})
		defer f.kill(m.Name())
		strangers = append(strangers, m)
	}
	for i, tt := range refusals {
		t.Run(tt.name, func(t *testing.T) {
			l, _, err := strangers[i].Console().Wait(ctx, regexp.MustCompile(`supervise: join: .*`+tt.want), 0)
			must(t, err)
			t.Logf("console: %s", l.Text)
			showsProblem(t, strangers[i], problem.ProcessStarting, "^process join: .*"+tt.want)
			fails(t, strangers[i], "ls /var/lib/cairn/node/membership.json", "No such file")
		})
	}
}

// testFirstServerLost takes the first server away for good, and puts another machine in its place.
func testFirstServerLost(t *testing.T, f *fleet) {
	ctx := within(t, 6*time.Minute)
	c := f.access(ctx, t, "shop-2")
	gap := watchWrites(ctx, t, c)
	f.kill("shop-1")
	if err := poll(ctx, "the lost server has left the Service kubernetes", func(ctx context.Context) (bool, error) {
		slices, err := c.DiscoveryV1().EndpointSlices(namespace).List(ctx, metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=kubernetes"})
		if err != nil {
			return false, err
		}
		servers := 0
		for _, s := range slices.Items {
			servers += len(s.Endpoints)
		}
		return servers == 2, fmt.Errorf("%d servers are in it", servers)
	}); err != nil {
		t.Fatal(err)
	}
	longest := gap()
	t.Logf("longest time without an accepted write by another server: %s", longest.Round(10*time.Millisecond))
	if longest > 15*time.Second { // 5 s on a machine that is not busy with other tests
		t.Errorf("no write was accepted for %s", longest)
	}
	begin := time.Now()
	f.run(ctx, t, "shop-2", "kubectl delete node shop-1 --timeout=60s")
	t.Logf("the lost server's Node was deleted in %.1f s", time.Since(begin).Seconds())
	waitReady(ctx, t, c, "shop-2", "shop-3", "scale")
	deploySpread(ctx, t, c, "after", 4)
	waitPods(ctx, t, c, "after", 4)

	begin = time.Now()
	f.mustStart(server("shop-4", "10.88.0.14", secondURL))
	waitReady(ctx, t, c, "shop-2", "shop-3", "shop-4", "scale")
	f.waitVoters(ctx, t, "shop-2", "shop-2", "shop-3", "shop-4")
	t.Logf("a new server is Ready and votes %.1f s after its power-on", time.Since(begin).Seconds())
}

// watchWrites writes all the time through one server, and returns what tells the longest time without success.
func watchWrites(ctx context.Context, t *testing.T, c *Cluster) func() time.Duration {
	t.Helper()
	maps := c.CoreV1().ConfigMaps(namespace)
	if _, err := maps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "written"}}, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan time.Duration, 1)
	go func() {
		var longest time.Duration
		last := time.Now()
		for i := 0; ctx.Err() == nil; i++ {
			attempt, done := context.WithTimeout(ctx, 2*time.Second)
			_, err := maps.Update(attempt, &corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: "written"}, Data: map[string]string{"n": fmt.Sprint(i)},
			}, metav1.UpdateOptions{})
			done()
			if err == nil {
				longest, last = max(longest, time.Since(last)), time.Now()
			}
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
		result <- max(longest, time.Since(last))
	}()
	return func() time.Duration {
		cancel()
		return <-result
	}
}

// testPowerCutOfAll cuts all machines' power at once and starts them in random order. The pods must serve again, on every machine.
func testPowerCutOfAll(t *testing.T, f *fleet) {
	ctx, names := within(t, 5*time.Minute), []string{"shop-2", "shop-3", "shop-4", "scale"}
	waitPods(ctx, t, f.access(ctx, t, "shop-3"), "spread", 8)
	for _, name := range names {
		f.kill(name)
	}
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	t.Logf("the power returns in the order %v", names)
	begin := time.Now()
	for _, name := range names {
		f.mustStart(f.specs[name])
		must(t, retry.Pause(ctx, rand.N(3*time.Second)))
	}
	c := f.access(ctx, t, "shop-3")
	begun := begin.Truncate(time.Second)
	waitFresh(ctx, t, c, begun, names...)
	for _, pod := range waitRestarted(ctx, t, c, "spread", 8, begun) {
		shows(t, f.machine("scale"), "wget -qO- -T 5 http://"+pod.Status.PodIP+":8080/", HelloText)
	}
	address := does(t, f.machine("shop-3"), "kubectl get service spread -o jsonpath={.spec.clusterIP}")
	for _, name := range names {
		waitService(t, f.machine(name), address)
	}
	f.waitVoters(ctx, t, "shop-3", "shop-2", "shop-3", "shop-4")
	t.Logf("all are Ready and all pods serve after %.1f s", time.Since(begin).Seconds())
}

// waitRestarted waits until count pods of a Deployment are ready with containers that were started since a moment, and returns them.
func waitRestarted(ctx context.Context, t *testing.T, c *Cluster, name string, count int, since time.Time) (fresh []corev1.Pod) {
	t.Helper()
	must(t, poll(ctx, "the pods of "+name+" run anew", func(ctx context.Context) (bool, error) {
		list, err := c.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + name})
		if err != nil {
			return false, err
		}
		fresh = slices.DeleteFunc(slices.Clone(list.Items), func(p corev1.Pod) bool {
			if !podReady(&p) {
				return true
			}
			running := p.Status.ContainerStatuses[0].State.Running
			return running == nil || running.StartedAt.Time.Before(since)
		})
		return len(fresh) == count, fmt.Errorf("%d do: %s", len(fresh), podStates(list.Items))
	}))
	return fresh
}

// waitFresh waits until the named nodes are Ready by what their kubelets said since a moment.
func waitFresh(ctx context.Context, t *testing.T, c *Cluster, since time.Time, names ...string) {
	t.Helper()
	err := poll(ctx, fmt.Sprintf("%v are Ready anew", names), func(ctx context.Context) (bool, error) {
		for _, name := range names {
			n, err := c.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
			if err != nil {
				return false, err
			}
			for _, cond := range n.Status.Conditions {
				if cond.Type == corev1.NodeReady && (cond.Status != corev1.ConditionTrue || cond.LastHeartbeatTime.Time.Before(since)) {
					return false, errors.New(name + ": " + cond.Message)
				}
			}
		}
		return true, nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
