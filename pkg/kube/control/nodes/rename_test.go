package nodes

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

func TestUsedByAnother(t *testing.T) {
	then := time.Unix(1e9, 0)
	former := join.FormerName{Name: "old", Identity: "a", Heartbeat: then}
	for _, tt := range []struct {
		name      string
		holder    *join.NodeRecord
		heartbeat time.Time
		want      bool
	}{
		{"silent", &join.NodeRecord{Identity: "a"}, then, false},
		{"cleared away already", nil, time.Time{}, false},
		{"a copy of the disk runs", &join.NodeRecord{Identity: "a"}, then.Add(time.Second), true},
		{"a copy runs with a clock behind", &join.NodeRecord{Identity: "a"}, then.Add(-time.Hour), true},
		{"another machine joined", &join.NodeRecord{Identity: "b"}, then, true},
	} {
		if why := usedByAnother(former, tt.holder, tt.heartbeat); (why != "") != tt.want {
			t.Errorf("%s: usedByAnother = %q; want a reason: %v", tt.name, why, tt.want)
		}
	}
}

// testRename renames the only server, and cuts the controller's power after each of its changes in turn.
func (w *world) testRename() {
	ctx, core := w.t.Context(), w.admin.CoreV1()
	must := func(_ any, err error) {
		w.t.Helper()
		if err != nil {
			w.t.Fatal(err)
		}
	}
	var hours atomic.Int64
	hurry := func(o *Options) {
		o.Now = func() time.Time { return time.Now().Add(time.Duration(hours.Add(1)) * time.Hour) }
	}
	must(core.ServiceAccounts("default").Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, metav1.CreateOptions{}))
	must(core.PersistentVolumes().Create(ctx, volumeOfK3s("others", "another"), metav1.CreateOptions{}))
	for at, cut := 1, true; cut; at++ {
		old, now := fmt.Sprint("old-", at), fmt.Sprint("new-", at)
		w.clear()
		w.begin(now + ":voter:leader")
		must(nil, join.Record(ctx, w.admin, old, "aa", membership.Server))
		must(nil, join.Record(ctx, w.admin, now, "aa", membership.Server))
		w.createNode(old, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"shop": "7"}, Finalizers: []string{Finalizer}}})
		w.createNode(now, &corev1.Node{})
		must(core.PersistentVolumes().Create(ctx, volumeOfK3s(old, old), metav1.CreateOptions{}))
		must(core.Pods("default").Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: old}, Spec: corev1.PodSpec{
			NodeName: old, Containers: []corev1.Container{{Name: "till", Image: "till"}},
		}}, metav1.CreateOptions{}))
		done := func() bool {
			s, err := core.Secrets(join.Namespace).Get(ctx, identityPrefix+now, metav1.GetOptions{})
			return err == nil && len(s.Data["former"]) == 0
		}
		end := w.run(now, crash{at: at}, hurry)
		w.await("a cut or the end", func() bool {
			w.mu.Lock()
			cut = w.crash.done
			w.mu.Unlock()
			return cut || done()
		})
		_ = end()
		end = w.run(now, crash{}, hurry)
		w.await("the rename", done)
		_ = end()

		v, err := core.PersistentVolumes().Get(ctx, old, metav1.GetOptions{})
		must(v, err)
		pod, err := core.Pods("default").Get(ctx, old, metav1.GetOptions{})
		must(pod, err)
		got := fmt.Sprintln(nodeOfVolume(v), *v.Spec.HostPath.Type, v.Spec.ClaimRef.UID, v.DeletionTimestamp == nil, pod.Spec.NodeName,
			w.node(now).Labels["shop"], w.node(old) == nil, w.knows(old), len(w.status.Members))
		if want := fmt.Sprintln(now, "Directory", "uid", true, now, "7", true, false, 1); got != want {
			w.t.Fatalf("after a cut at change %d: %s; want %s", at, got, want)
		}
	}
	if v, err := core.PersistentVolumes().Get(ctx, "others", metav1.GetOptions{}); err != nil || nodeOfVolume(v) != "another" {
		w.t.Errorf("the volume of another node: %v, %v", v, err)
	}
}

func volumeOfK3s(name, node string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
			ClaimRef:    &corev1.ObjectReference{Namespace: "shop", Name: name, UID: "uid"},
			PersistentVolumeSource: corev1.PersistentVolumeSource{
				HostPath: &corev1.HostPathVolumeSource{Path: "/var/lib/rancher/k3s/storage/" + name, Type: ptr.To(corev1.HostPathDirectoryOrCreate)},
			},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
			}}}},
		},
	}
}

func nodeOfVolume(v *corev1.PersistentVolume) string {
	return v.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0]
}
