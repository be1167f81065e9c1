package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	kstatus "github.com/fluxcd/cli-utils/pkg/kstatus/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

// cluster is a real apiserver with machines that speak by the annotations of their Nodes, with no more rights than
// kubelets have.
type cluster struct {
	t      *testing.T
	server *apiservertest.Server
	admin  kubernetes.Interface
	dyn    dynamic.Interface

	mu     sync.Mutex
	fails  string // the machine that does not keep a new version
	newest string // of the channel; "" when the network is down
}

var machines = []string{"srv-1", "srv-2", "srv-3", "till-1", "till-2"}

// TestCluster runs controllers against one real apiserver: a process can hold no second.
func TestCluster(t *testing.T) {
	var users []apiservertest.User
	for _, name := range machines {
		users = append(users, apiservertest.User{Name: "system:node:" + name, Groups: []string{"system:nodes"}})
	}
	c := &cluster{t: t, server: apiservertest.Start(t, users...), newest: "1.3.0"}
	c.admin = c.server.Client(t, apiservertest.Admin)
	var err error
	if c.dyn, err = dynamic.NewForConfig(c.server.Config(apiservertest.Admin)); err != nil {
		t.Fatal(err)
	}
	for _, name := range machines {
		c.register(name)
	}
	for _, tt := range []struct {
		name string
		run  func(*cluster)
	}{
		{"Definition", (*cluster).testDefinition},
		{"RollOut", (*cluster).testRollOut},
		{"Failure", (*cluster).testFailure},
		{"GitOps", (*cluster).testGitOps},
		{"Channel", (*cluster).testChannel},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c.t = t
			tt.run(c)
		})
	}
}

// register makes the Node of a machine that runs 1.0.0.
func (c *cluster) register(name string) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{}}}
	if strings.HasPrefix(name, "srv") {
		n.Labels[controlPlaneLabel] = "true"
	}
	if _, err := c.admin.CoreV1().Nodes().Create(c.t.Context(), n, metav1.CreateOptions{}); err != nil {
		c.t.Fatal(err)
	}
	ready := []byte(`{"status":{"conditions":[{"type":"Ready","status":"True"}]}}`)
	if _, err := c.admin.CoreV1().Nodes().Patch(c.t.Context(), name, types.StrategicMergePatchType, ready, metav1.PatchOptions{}, "status"); err != nil {
		c.t.Fatal(err)
	}
	c.say(name, nodeupgrade.State{Phase: nodeupgrade.Idle, Version: "1.0.0"})
}

// say writes a machine's state as its kubelet may.
func (c *cluster) say(name string, s nodeupgrade.State) {
	text, err := s.Encode()
	if err != nil {
		c.t.Fatal(err)
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{nodeupgrade.StateAnnotation: text}}})
	if err != nil {
		c.t.Fatal(err)
	}
	kubelet := c.server.Client(c.t, "system:node:"+name)
	if _, err := kubelet.CoreV1().Nodes().Patch(context.Background(), name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		c.t.Errorf("state of %s: %v", name, err)
	}
}

func (c *cluster) nodes() []*node {
	list, err := c.admin.CoreV1().Nodes().List(context.Background(), metav1.ListOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	return viewNodes(list.Items)
}

// work has all machines do what they are told, one step each, and watches that one server is away at a time.
func (c *cluster) work() {
	var away []string
	for _, n := range c.nodes() {
		if n.server && n.leaving() {
			away = append(away, n.name)
		}
		phase := next(n)
		if phase == "" {
			continue
		}
		s := nodeupgrade.State{Phase: phase, Version: n.state.Version, Since: time.Now()}
		if n.wanted != nil {
			s.Order = n.wanted.ID
		}
		if phase == nodeupgrade.Trial {
			s.Version = n.wanted.Version
		}
		c.mu.Lock()
		if phase == nodeupgrade.Done && c.fails == n.name {
			s.Phase, s.Version, s.Reason, s.Message = nodeupgrade.Failed, "1.1.0", "Health", "probe till: connection refused"
		}
		c.mu.Unlock()
		c.say(n.name, s)
	}
	if len(away) > 1 {
		c.t.Errorf("servers %v are away at the same time", away)
	}
}

// start runs a controller until end is called.
func (c *cluster) start() (end func()) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan error, 1)
	store := func(context.Context) (storeapi.Status, error) {
		st := storeapi.Status{Quorum: true, Leader: 1}
		for i, name := range machines[:3] {
			st.Members = append(st.Members, storeapi.Member{ID: storeapi.ID(i + 1), Name: name, Role: voter, Online: true})
		}
		return st, nil
	}
	channel := func(context.Context, string, string) (string, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.newest == "" {
			return "", errors.New("the network is down")
		}
		return c.newest, nil
	}
	go func() {
		done <- New(Options{Client: c.admin, Dynamic: c.dyn, Store: store, Channel: channel, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	}()
	return func() {
		cancel()
		if err := <-done; err != nil {
			c.t.Errorf("Run = %v", err)
		}
	}
}

func (c *cluster) create(text string) error {
	var u unstructured.Unstructured
	if err := yaml.Unmarshal([]byte("{apiVersion: cairn-os.io/v1, kind: Upgrade, "+text+"}"), &u.Object); err != nil {
		c.t.Fatalf("%s: %v", text, err)
	}
	_, err := c.dyn.Resource(Resource).Create(c.t.Context(), &u, metav1.CreateOptions{FieldValidation: metav1.FieldValidationStrict})
	return err
}

func (c *cluster) delete(name string) {
	if err := c.dyn.Resource(Resource).Delete(c.t.Context(), name, metav1.DeleteOptions{}); err != nil {
		c.t.Error(err)
	}
}

func (c *cluster) patch(name, patch string) {
	if _, err := c.dyn.Resource(Resource).Patch(c.t.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// await has the machines work until the Upgrade is in the phase.
func (c *cluster) await(name string, phase Phase, summary string) *Upgrade {
	c.t.Helper()
	var u *Upgrade
	for late := time.Now().Add(time.Minute); time.Now().Before(late); time.Sleep(100 * time.Millisecond) {
		c.work()
		o, err := c.dyn.Resource(Resource).Get(c.t.Context(), name, metav1.GetOptions{})
		if err == nil {
			u, err = decode(o)
		}
		if err != nil {
			c.t.Fatal(err)
		}
		if u.Status.ObservedGeneration == u.Generation && u.Status.Phase == phase && strings.Contains(u.Status.Summary, summary) {
			return u
		}
	}
	c.t.Fatalf("upgrade %s is %s: %s; want %s: %s", name, u.Status.Phase, u.Status.Summary, phase, summary)
	return nil
}

// testDefinition has the API server refuse what makes no sense, in words.
func (c *cluster) testDefinition() {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for range 2 { // as when a controller starts again
		if err := define(ctx, c.dyn); err != nil {
			c.t.Fatal(err)
		}
	}
	for spec, problem := range map[string]string{
		`{}`:                                    "needs either version or channel",
		`{version: 1.0.0, channel: stable}`:     "needs either version or channel",
		`{version: v1.0.0}`:                     "without a v before it",
		`{version: latest}`:                     "must be a version such as 1.4.2",
		`{channel: Stable!}`:                    "must be the name of a channel",
		`{version: 1.0.0, concurrency: 0}`:      "must be a number from 1 on",
		`{version: 1.0.0, concurrency: 0%}`:     "must be a number from 1 on",
		`{version: 1.0.0, source: "ftp://x/y"}`: "must be https://HOST/PATH",
		`{version: 1.0.0, window: {start: "2:00", duration: 3h}}`:                  "must be a time of day",
		`{version: 1.0.0, window: {start: "02:00"}}`:                               "spec.window.duration: Required",
		`{version: 1.0.0, window: {start: "02:00", duration: 5m}}`:                 "from 10m to 24h",
		`{version: 1.0.0, window: {start: "02:00", duration: 3 days}}`:             "from 10m to 24h",
		`{version: 1.0.0, window: {days: [monday], start: "02:00", duration: 3h}}`: `"mon"`,
		`{version: 1.0.0, drainTimeout: soon}`:                                     "must be a time from 1s to 24h",
		`{version: 1.0.0, nodeSelector: {matchLabels: {a: b}}}`:                    `unknown field "spec.nodeSelector.matchLabels.a"`,
		`{version: 1.0.0, paused: true}`:                                           `unknown field "spec.paused"`,
	} {
		if err := c.create("metadata: {name: bad}, spec: " + spec); err == nil || !strings.Contains(err.Error(), problem) {
			c.t.Errorf("create %s: %v; want %q", spec, err, problem)
		}
	}
	full := `{version: 1.0.0-rc.1, source: "https://u:p@releases.example.com/cairn", nodeSelector: {shop: "0421"}, concurrency: 25%, pause: true,
		window: {days: [mon, tue], start: "02:00", duration: 1h30m}, approval: true, approved: 1.0.0-rc.1, drainTimeout: 5m, dropDrivers: [sound, i915]}`
	if err := c.create("metadata: {name: full}, spec: " + full); err != nil {
		c.t.Fatal(err)
	}
	o, err := c.dyn.Resource(Resource).Get(c.t.Context(), "full", metav1.GetOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	u, err := decode(o)
	if err != nil || u.Spec.Window.Duration() != 90*time.Minute || u.Spec.AgentsAtOnce(8) != 2 || u.Spec.drainSeconds() != 300 || u.Spec.NodeSelector["shop"] != "0421" {
		c.t.Errorf("decode = %+v, %v", u, err)
	}
	c.delete("full")
}

// testRollOut upgrades all, while the controller is ended again and again.
func (c *cluster) testRollOut() {
	end := c.start()
	if err := c.create(`metadata: {name: spring}, spec: {version: 1.1.0, concurrency: 2}`); err != nil {
		c.t.Fatal(err)
	}
	for _, summary := range []string{"told to restart", "1/5 done", "2/5 done", "3/5 done"} {
		c.await("spring", Restarting, summary)
		end()
		end = c.start()
	}
	u := c.await("spring", Done, "5/5 done")
	c.awaitEvent(u, Done)
	end()
	if len(u.Status.Nodes) != 5 || u.Status.Nodes[3] != (NodeStatus{Name: "till-1", Role: "agent", Phase: NodeDone, Version: "1.1.0"}) {
		c.t.Errorf("nodes %+v", u.Status.Nodes)
	}
	// What `kubectl get -o wide` prints.
	raw, err := c.admin.Discovery().RESTClient().Get().AbsPath("/apis/cairn-os.io/v1/upgrades").
		SetHeader("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io").DoRaw(c.t.Context())
	var table metav1.Table
	if err == nil {
		err = json.Unmarshal(raw, &table)
	}
	if err != nil || len(table.Rows) != 1 {
		c.t.Fatalf("table %s: %v", raw, err)
	}
	row := fmt.Sprint(table.Rows[0].Cells[:5]...)
	if want := fmt.Sprint("spring", "1.1.0", "Done", "5/5 done", "Done: srv-1 srv-2 srv-3 till-1 till-2"); row != want {
		c.t.Errorf("row %q; want %q", row, want)
	}
}

// awaitEvent waits for the Event of an Upgrade's phase. The controller writes it after the status, so it must still run.
func (c *cluster) awaitEvent(u *Upgrade, phase Phase) {
	c.t.Helper()
	selector := fmt.Sprintf("involvedObject.kind=Upgrade,involvedObject.uid=%s,reason=%s", u.UID, phase)
	err := wait.PollUntilContextTimeout(c.t.Context(), 100*time.Millisecond, time.Minute, true, func(ctx context.Context) (bool, error) {
		events, err := c.admin.CoreV1().Events(metav1.NamespaceDefault).List(ctx, metav1.ListOptions{FieldSelector: selector})
		return err == nil && len(events.Items) > 0, err
	})
	if err != nil {
		c.t.Errorf("no event with %s: %v", selector, err)
	}
}

// testFailure has an agent go back: the other one stays as it is, until the failure is cleared.
func (c *cluster) testFailure() {
	end := c.start()
	defer end()
	c.mu.Lock()
	c.fails = "till-1"
	c.mu.Unlock()
	c.patch("spring", `{"spec":{"version":"1.2.0","concurrency":1}}`)
	c.await("spring", Failed, "till-1 failed (Health: probe till: connection refused)")
	for range 20 {
		c.work()
		time.Sleep(50 * time.Millisecond)
	}
	for _, n := range c.nodes() {
		want := "1.1.0"
		if n.server {
			want = "1.2.0"
		}
		if n.state.Version != want {
			c.t.Errorf("%s runs %s; want %s", n.name, n.state.Version, want)
		}
	}
	c.mu.Lock()
	c.fails = ""
	c.mu.Unlock()
	forget := []byte(`{"metadata":{"annotations":{"` + nodeupgrade.WantedAnnotation + `":null}}}`)
	if _, err := c.admin.CoreV1().Nodes().Patch(c.t.Context(), "till-1", types.MergePatchType, forget, metav1.PatchOptions{}); err != nil {
		c.t.Fatal(err)
	}
	c.await("spring", Done, "5/5 done")
	c.delete("spring")
	for late := time.Now().Add(30 * time.Second); slices.ContainsFunc(c.nodes(), func(n *node) bool { return n.wanted != nil }); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(late) {
			c.t.Fatal("orders of an Upgrade that is deleted stay")
		}
	}
}

// testGitOps applies an Upgrade as an engine does, and reads the answers with Flux's code.
func (c *cluster) testGitOps() {
	apply := func(version string, want kstatus.Status) {
		c.t.Helper()
		object := &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "cairn-os.io/v1", "kind": "Upgrade", "metadata": map[string]any{"name": "git"},
			"spec": map[string]any{"version": version, "pause": true},
		}}
		// Without Force, this fails if the controller has changed one of the fields.
		object, err := c.dyn.Resource(Resource).Apply(c.t.Context(), "git", object, metav1.ApplyOptions{FieldManager: "engine"})
		if err != nil {
			c.t.Fatal(err)
		}
		if got, err := kstatus.Compute(object); err != nil || got.Status != want {
			c.t.Errorf("after applying %s the Upgrade is %+v, %v; want %s", version, got, err, want)
		}
	}
	defer c.start()()
	apply("1.2.0", kstatus.InProgressStatus) // the controller has not seen it
	c.await("git", Done, "5/5 done")
	apply("1.2.0", kstatus.CurrentStatus)
	apply("1.2.1", kstatus.InProgressStatus) // Ready is still true, but of the version before
	u := c.await("git", Paused, "0/5 done")
	if u.Generation != 2 {
		c.t.Errorf("generation %d after one change; want 2", u.Generation)
	}
	for _, m := range u.ManagedFields {
		if m.Manager == component && m.Subresource != "status" {
			c.t.Errorf("the controller owns %+v; want only the status", m)
		}
	}
	c.delete("git")
}

// testChannel follows a channel, and goes on with what it knows when that cannot be read.
func (c *cluster) testChannel() {
	end := c.start()
	if err := c.create(`metadata: {name: follow}, spec: {channel: stable, approval: true}`); err != nil {
		c.t.Fatal(err)
	}
	c.await("follow", Waiting, "version 1.3.0 waits for approval")
	end()
	c.mu.Lock()
	c.newest = ""
	c.mu.Unlock()
	end = c.start()
	defer end()
	c.patch("follow", `{"spec":{"approved":"1.3.0"}}`)
	c.await("follow", Done, "5/5 done, the channel cannot be read: the network is down")
	// What stable has named says nothing of another channel.
	c.patch("follow", `{"spec":{"channel":"beta","approval":false}}`)
	c.await("follow", Waiting, "the channel beta was not read yet")
}
