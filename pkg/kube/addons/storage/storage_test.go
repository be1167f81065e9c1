package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

// bound returns the claim shop/sales with its volume pvc-1.
func bound(node, path string) target {
	return target{
		namespace: "shop", name: "sales",
		claim: &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "sales", UID: "1"}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pvc-1"},
		},
		volume: &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "pvc-1", Annotations: map[string]string{provisionedBy: volumes.Provisioner}},
			Spec: corev1.PersistentVolumeSpec{
				PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: path}},
				ClaimRef:               &corev1.ObjectReference{Namespace: "shop", Name: "sales", UID: "1"}, NodeAffinity: affinity(node),
			},
		},
	}
}

func TestDelete(t *testing.T) {
	p := provisioner{&Keeper{Options: Options{Node: "till"}}}
	for _, tt := range []struct {
		node, name string
		want       bool
	}{
		{"till", "pvc-1_shop_sales", true},
		{"till", "pvc-1", true},
		{"hub", "pvc-1_shop_sales", false},
		{"till", "pvc-12_shop_sales", false},
		{"till", "photos", false},
	} {
		dir := t.TempDir()
		v := bound(tt.node, filepath.Join(dir, tt.name)).volume
		if err := os.Mkdir(directory(v), 0o700); err != nil {
			t.Fatal(err)
		}
		deleted := p.ShouldDelete(t.Context(), v) && p.Delete(t.Context(), v) == nil
		_, gone := os.Stat(directory(v))
		dirs, _ := volumes.List{Dirs: []string{dir}}.Scan()
		inTrash := len(dirs) == 1 && dirs[0].State == volumes.Deleted
		if deleted != tt.want || (gone != nil) != tt.want || inTrash != tt.want {
			t.Errorf("%s on %s: deleted %v, stat %v, in the trash %v; want %v", tt.name, tt.node, deleted, gone, inTrash, tt.want)
		}
	}
}

func TestCheckRestore(t *testing.T) {
	own := bound("till", "/v/pvc-1_shop_sales")
	foreign, misbound := bound("till", "/v/pvc-1_shop_sales"), bound("till", "/v/pvc-1_shop_sales")
	foreign.volume.Annotations, misbound.volume.Spec.ClaimRef.UID = nil, "2"
	for _, tt := range []struct {
		name  string
		state volumes.State
		to    target
		want  string
	}{
		{"no claim", volumes.Deleted, target{}, ""},
		{"a claim that waits", volumes.Orphaned, target{claim: own.claim}, ""},
		{"a new claim here", volumes.Deleted, own, ""},
		{"a new claim elsewhere", volumes.Deleted, bound("hub", "/v/pvc-1_shop_sales"), "--claim"},
		{"a volume of an administrator", volumes.Deleted, foreign, "--claim"},
		{"a volume with any path", volumes.Deleted, bound("till", "/home"), "--claim"},
		{"the volume of another claim", volumes.Deleted, misbound, "--claim"},
		{"a directory in use", volumes.Bound, target{}, "already"},
		{"a directory of another node", volumes.Elsewhere, target{}, "volumes move"},
	} {
		err := checkRestore(volumes.Directory{State: tt.state}, tt.to, "till")
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: checkRestore = %v; want the refusal %q", tt.name, err, tt.want)
		}
	}
}

// TestClaimFor gives the controller what a stolen node could write.
func TestClaimFor(t *testing.T) {
	v := bound("till", "/v/pvc-1").volume
	v.Annotations[createClaim] = `{"annotations": {"cairn-os.io/backup": "true", "meta.helm.sh/release-name": "shop", "` + selectedNode + `": "hub"}}`
	if wantsClaim(v) {
		t.Error("a volume whose claim was deleted gets a new one")
	}
	c, err := claimFor(v)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{volumes.BackupAnnotation: "true", "meta.helm.sh/release-name": "shop"}
	if c.Spec.VolumeName != v.Name || !cmp.Equal(c.Annotations, want) {
		t.Errorf("claim for %q with %v; want one for %s with %v", c.Spec.VolumeName, c.Annotations, v.Name, want)
	}
}

func TestBackupWarning(t *testing.T) {
	own := bound("till", "/v/pvc-1")
	for _, tt := range []struct {
		value  string
		volume *corev1.PersistentVolume
		want   string
	}{
		{"true", own.volume, ""},
		{"true", nil, ""},
		{"false", &corev1.PersistentVolume{}, ""},
		{"False", own.volume, ""},
		{"no", own.volume, "stays in backups"},
		{"", nil, "stays in backups"},
		{"true", &corev1.PersistentVolume{}, "only for local-path"},
	} {
		own.claim.Annotations = map[string]string{volumes.BackupAnnotation: tt.value}
		if got := backupWarning(own.claim, tt.volume); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("backupWarning(%q) = %q; want %q", tt.value, got, tt.want)
		}
	}
}

func TestVolumeType(t *testing.T) {
	for _, tt := range []struct{ claim, class, want string }{
		{"", "", "local"}, {"hostPath", "", "hostPath"}, {"", "hostpath", "hostPath"}, {"local", "hostPath", "local"}, {"nfs", "", "error"},
	} {
		empty := cache.NewSharedIndexInformer(nil, nil, 0, nil)
		p := provisioner{&Keeper{Options: Options{Node: "till", Dir: t.TempDir()}, volumes: empty, claims: empty, classes: empty, pods: empty}}
		claim := bound("till", "").claim
		claim.Annotations = map[string]string{"volumeType": tt.claim}
		class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"defaultVolumeType": tt.class}}}
		v, _, err := p.Provision(t.Context(), controller.ProvisionOptions{PVName: "pvc-1", PVC: claim, StorageClass: class, SelectedNodeName: "till"})
		got := "local"
		if err != nil {
			got = "error"
		} else if v.Spec.HostPath != nil {
			got = "hostPath"
		}
		if got != tt.want {
			t.Errorf("volumeType %q and defaultVolumeType %q give %s (%v); want %s", tt.claim, tt.class, got, err, tt.want)
		}
	}
}
