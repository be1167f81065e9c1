package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gofrs/flock"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// nodeNamed returns a node with a label of its name. It is a server unless it is a till.
func nodeNamed(name string, ready corev1.ConditionStatus) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{name: "yes"}}}
	if n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}; name != "till" {
		n.Labels[serverLabel] = "true"
	}
	return n
}

func podWith(name string, claims ...string) corev1.Pod {
	p := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
	p.Spec.NodeName, p.Spec.Containers = "dead", []corev1.Container{{Name: "main", Image: "db"}}
	for _, claim := range claims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
	}
	return p
}

func TestLosses(t *testing.T) {
	selects := func(label string) func(*cluster) {
		return func(c *cluster) { c.pods[0].Spec.NodeSelector = map[string]string{label: "yes"} }
	}
	for _, tt := range []struct {
		name, ref, to string
		change        func(*cluster)
		want          string
	}{
		{"a node", "dead", "", nil, "^db,wal,archive>hub; mail>hub$"},
		{"a claim, with those of its pods", "default/archive", "", nil, "^archive,wal,db>hub$"},
		{"an agent by name", "default/mail", "till", nil, "^mail>till$"},
		{"its Node is deleted", "dead", "", func(c *cluster) { delete(c.nodes, "dead") }, "^db,wal,archive>hub; mail>hub$"},
		{"it runs", "dead", "", func(c *cluster) { c.nodes["dead"] = nodeNamed("dead", corev1.ConditionTrue) }, "not dead"},
		{"it reports that it is not Ready", "dead", "", func(c *cluster) { c.nodes["dead"] = nodeNamed("dead", corev1.ConditionFalse) }, "not dead"},
		{"a claim on a node that runs", "default/menu", "", nil, "^menu>till$"},
		{"and it is to move", "default/menu", "hub", nil, "not dead"},
		{"nothing is left", "dead", "", func(c *cluster) { c.volumes = nil }, "^$"},
		{"a misspelt node", "daed", "", nil, "there is no node"},
		{"a misspelt claim", "default/bd", "", nil, "there is no claim"},
		{"to a dead node", "dead", "dead", nil, "not a Ready node"},
		{"this server is cordoned", "default/mail", "", func(c *cluster) { c.nodes["hub"].Spec.Unschedulable = true }, "^mail>back$"},
		{"this server is tainted", "dead", "", func(c *cluster) {
			c.nodes["hub"].Spec.Taints = []corev1.Taint{{Key: "quiet", Effect: corev1.TaintEffectNoSchedule}}
		}, "^db,wal,archive>back; mail>hub$"},
		{"the pod selects another server", "default/db", "", selects("back"), ">back$"},
		{"the pod selects an agent", "default/db", "", selects("till"), ">no server can.*--to till$"},
		{"the pod selects the dead node", "default/db", "", selects("dead"), ">no node can.*default/db-0 excludes hub"},
		{"the owner insists", "default/db", "back", selects("dead"), ">backthe nodeSelector"},
		{"interrupted", "dead", "", func(c *cluster) { c.volumes[0].Node = "back" }, "^wal,archive>back; mail>hub$"},
		{"interrupted, and another node", "default/wal", "hub", func(c *cluster) { c.volumes[0].Node = "back" }, ">a pod needs it beside default/db; add --to back"},
		{"interrupted on an agent", "default/wal", "", func(c *cluster) { c.volumes[0].Node = "till" }, ">a pod needs it beside default/db; add --to till"},
		{"and the agent is named again", "default/wal", "till", func(c *cluster) { c.volumes[0].Node = "till" }, "^wal,archive>till$"},
	} {
		c := cluster{nodes: map[string]*corev1.Node{"dead": nodeNamed("dead", corev1.ConditionUnknown)}}
		for _, name := range []string{"back", "hub", "till"} {
			c.nodes[name] = nodeNamed(name, corev1.ConditionTrue)
		}
		for _, claim := range []string{"db", "wal", "archive", "mail"} {
			c.volumes = append(c.volumes, volumes.Volume{Namespace: "default", Claim: claim, Node: "dead"})
		}
		c.volumes = append(c.volumes, volumes.Volume{Namespace: "default", Claim: "menu", Node: "till"})
		if c.pods = []corev1.Pod{podWith("db-0", "db", "wal"), podWith("archiver", "wal", "archive")}; tt.change != nil {
			tt.change(&c)
		}
		losses, err := c.losses(tt.ref, tt.to, "hub")
		var got []string
		for _, l := range losses {
			var claims []string
			for _, v := range l.Volumes {
				claims = append(claims, v.Claim)
			}
			got = append(got, strings.Join(claims, ",")+">"+l.To+l.Obstacle)
		}
		if err != nil {
			got = []string{err.Error()}
		}
		if text := strings.Join(got, "; "); !regexp.MustCompile(tt.want).MatchString(text) {
			t.Errorf("%s: losses = %s; want %s", tt.name, text, tt.want)
		}
	}
}

// powerCut lets so many writes through, and no request after them.
type powerCut struct {
	http.RoundTripper
	writes *int
}

func (p powerCut) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		*p.writes--
	}
	if *p.writes < 0 {
		return nil, errors.New("the power is cut")
	}
	return p.RoundTripper.RoundTrip(r)
}

// createBound creates a claim of the namespace default, and its volume on the node dead.
func createBound(t *testing.T, client kubernetes.Interface, name string) {
	modes, size := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	claim, err := client.CoreV1().PersistentVolumeClaims("default").Create(t.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pvc-" + name, AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: size}},
	}, metav1.CreateOptions{})
	must(t, err)
	v, err := volumeFor("pvc-"+name, "/volumes/pvc-"+name, "dead", target{namespace: "default", name: name, claim: claim})
	must(t, err)
	_, err = client.CoreV1().PersistentVolumes().Create(t.Context(), v, metav1.CreateOptions{})
	must(t, err)
}

// TestRebind cuts the power after each write. The same steps again must finish the recovery of a StatefulSet's pod with two claims.
func TestRebind(t *testing.T) {
	server, ctx := apiservertest.Start(t), t.Context()
	client := server.Client(t, apiservertest.Admin)
	core := client.CoreV1()
	dead, err := core.Nodes().Create(ctx, nodeNamed("dead", corev1.ConditionUnknown), metav1.CreateOptions{})
	must(t, err)
	_, err = core.Nodes().Create(ctx, nodeNamed("hub", corev1.ConditionTrue), metav1.CreateOptions{})
	must(t, err)
	hub, err := core.Nodes().Get(ctx, "hub", metav1.GetOptions{})
	must(t, err)
	hub.Spec.Taints = nil // admission has added one
	_, err = core.Nodes().Update(ctx, hub, metav1.UpdateOptions{})
	must(t, err)
	_, err = core.ServiceAccounts("default").Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, metav1.CreateOptions{})
	must(t, err)
	recoverAll := func(client kubernetes.Interface) error {
		losses, err := Losses(ctx, client, "dead", "", "hub")
		for _, l := range losses {
			err = errors.Join(err, Rebind(ctx, client, l, "5f3a09c1"))
		}
		return err
	}
	for cutAfter, done := 0, false; !done; cutAfter++ {
		pod := podWith(fmt.Sprint("db-", cutAfter), fmt.Sprint("data-", cutAfter), fmt.Sprint("wal-", cutAfter))
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: "1", Controller: new(true)}}
		for _, v := range pod.Spec.Volumes {
			createBound(t, client, v.Name)
		}
		_, err := core.Pods("default").Create(ctx, &pod, metav1.CreateOptions{})
		must(t, err)
		config, writes := server.Config(apiservertest.Admin), cutAfter
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return powerCut{next, &writes} })
		done = recoverAll(kubernetes.NewForConfigOrDie(config)) == nil
		must(t, recoverAll(client))
		for _, source := range pod.Spec.Volumes {
			v, err := core.PersistentVolumes().Get(ctx, "pvc-"+source.Name, metav1.GetOptions{})
			if must(t, err); nodeOf(v) != "hub" || recoveryOf(v) != "5f3a09c1" || v.DeletionTimestamp != nil {
				t.Errorf("cut after %d writes: %s is on %s with the recovery %q", cutAfter, v.Name, nodeOf(v), recoveryOf(v))
			}
		}
		if _, err := core.Pods("default").Get(ctx, pod.Name, metav1.GetOptions{}); err == nil {
			t.Errorf("cut after %d writes: the pod is still on the dead node", cutAfter)
		}
	}

	createBound(t, client, "late")
	losses, err := Losses(ctx, client, "dead", "", "hub")
	must(t, err)
	dead.Status.Conditions[0].Status = corev1.ConditionTrue
	_, err = core.Nodes().UpdateStatus(ctx, dead, metav1.UpdateOptions{})
	must(t, err)
	if err := Rebind(ctx, client, losses[0], "5f3a09c1"); err == nil || !strings.Contains(err.Error(), "dead has come back") {
		t.Errorf("Rebind after the machine's return = %v; want a refusal", err)
	}
}

func TestDropStaged(t *testing.T) {
	for _, tt := range []struct {
		name         string
		age          time.Duration // of the lock; 0 if there is none
		locked, kept bool
	}{
		{"after a boot", 0, false, false},
		{"about to be bound", time.Second, false, true},
		{"never bound", time.Hour, false, false},
		{"still unpacking", time.Hour, true, true},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		dir := t.TempDir()
		k := NewKeeper(ctx, Options{Client: fake.NewClientset(), Node: "hub", Dir: dir, StagingLock: filepath.Join(dir, "lock"), Log: slog.New(slog.DiscardHandler)})
		staged := volumes.StagedPath("pvc-1", filepath.Join(dir, "pvc-1"), "5f3a09c1")
		must(t, os.Mkdir(staged, 0o700))
		lock := flock.New(k.StagingLock)
		if tt.age > 0 {
			must(t, errors.Join(lock.Lock(), os.Chtimes(k.StagingLock, time.Time{}, time.Now().Add(-tt.age))))
		}
		if !tt.locked {
			must(t, lock.Close())
		}
		k.followRecoveries()
		if _, err := os.Stat(staged); (err == nil) != tt.kept {
			t.Errorf("%s: stat = %v; want the files kept: %v", tt.name, err, tt.kept)
		}
		must(t, lock.Close())
		cancel()
	}
}
