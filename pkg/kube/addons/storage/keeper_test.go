package storage

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// TestRunLeavesSchemeAlone checks that Run registers no types. The kubelet decodes with the same scheme at that time.
func TestRunLeavesSchemeAlone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dir, client := t.TempDir(), fake.NewClientset()
	k := NewKeeper(ctx, Options{
		Client: client, Node: "till", Server: true, Dir: dir,
		ListPath: filepath.Join(dir, "list"), Socket: filepath.Join(dir, "socket"), Log: slog.New(slog.DiscardHandler),
	})
	if sent := client.Actions(); len(sent) > 0 {
		t.Errorf("NewKeeper sent %v; want no request before Run", sent)
	}

	global := scheme.Scheme
	defer func() { scheme.Scheme = global }()
	scheme.Scheme = runtime.NewScheme()
	go func() {
		_ = retry.Poll(ctx, time.Millisecond, func(context.Context) bool { // it fails once the test has ended
			_, err := os.Stat(k.ListPath)
			return err == nil
		})
		cancel()
	}()
	if err := k.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if types := scheme.Scheme.AllKnownTypes(); len(types) > 0 {
		t.Errorf("Run added %d types to client-go's global scheme", len(types))
	}
}

// TestListForBackups checks which claims go into backups, and that the list names what no backup has.
func TestListForBackups(t *testing.T) {
	k := NewKeeper(t.Context(), Options{Client: fake.NewClientset(), Node: "till", Server: true, Dir: t.TempDir()})
	for name, value := range map[string]string{"plain": "", "true": "true", "false": "false", "capital": "False", "unclear": "nope", "nfs": ""} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)}}
		claim.Spec.VolumeName = "pvc-" + name
		if value != "" {
			claim.Annotations = map[string]string{volumes.BackupAnnotation: value}
		}
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName}}
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: name, UID: claim.UID}
		if name != "nfs" {
			v.Annotations = map[string]string{provisionedBy: volumes.Provisioner}
			v.Spec.Local, v.Spec.NodeAffinity = &corev1.LocalVolumeSource{Path: k.Dir + "/" + v.Name}, affinity("till")
		}
		if err := errors.Join(k.claims.GetStore().Add(claim), k.volumes.GetStore().Add(v)); err != nil {
			t.Fatal(err)
		}
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "no host path"}}}}
	for _, path := range []string{"/data/menu/", "/data/menu", "/var/logbook", "/srv", "/", "/dev/ttyUSB0", "/var/log/pods", "/opt/cni/bin", "/database"} {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}})
	}
	if err := k.pods.GetStore().Add(pod); err != nil {
		t.Fatal(err)
	}
	l := k.list()
	got := map[string][]string{"other claims": l.OtherClaims, "host paths": l.HostPaths}
	for _, v := range l.Volumes {
		if v.Backup {
			got["in"] = append(got["in"], v.Claim)
		}
	}
	want := map[string][]string{"in": {"plain", "true", "unclear"}, "other claims": {"shop/nfs"}, "host paths": {"/data/menu", "/srv", "/var/logbook"}}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("list (-want +got):\n%s", d)
	}
}
