package storage

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cairn-os/cairn/pkg/problem"
)

// smallVolume returns a volume of 1Mi on a disk of 10 MiB, which has room for so many files.
func smallVolume(t *testing.T, inodes string) *corev1.PersistentVolume {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=10m,nr_inodes="+inodes); err != nil {
		t.Skipf("needs root: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // TempDir reports what stays
	pv := bound("till", filepath.Join(dir, "pvc-1_shop_sales")).volume
	pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Mi")}
	if err := os.Mkdir(directory(pv), 0o700); err != nil {
		t.Fatal(err)
	}
	return pv
}

func TestCapacity(t *testing.T) {
	pv, now := smallVolume(t, "100"), time.Now()
	var m meter
	for _, step := range []struct {
		name        string
		kib, others int // in the volume, and beside it
		after       time.Duration
		want        problem.Severity
	}{
		{"others use more", 1024, 3000, 0, ""},
		{"it is not measured again at once", 2000, 3000, 0, ""},
		{"but later", 2000, 3000, 24 * time.Hour, problem.Warning},
		{"the disk is short", 9500, 0, 0, problem.Error},
		{"others fill the disk", 10, 9500, 24 * time.Hour, ""},
	} {
		sold, others := filepath.Join(directory(pv), "sold"), filepath.Join(directory(pv), "../others")
		for _, f := range []struct {
			path string
			kib  int
		}{{others, 0}, {sold, step.kib}, {others, step.others}} {
			if err := os.WriteFile(f.path, make([]byte, f.kib<<10), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		now = now.Add(step.after)
		found := m.check(t.Context(), []*corev1.PersistentVolume{pv}, now)
		if len(found) != len(found.Of(step.want)) || found.Has(problem.VolumeOverCapacity) != (step.want != "") {
			t.Errorf("%s: problems %v; want the severity %q", step.name, found, step.want)
		}
	}
}

// TestDeleteOnFullDisk has no inode left for the trash.
func TestDeleteOnFullDisk(t *testing.T) {
	pv := smallVolume(t, "2")
	err := provisioner{&Keeper{Options: Options{Node: "till"}}}.Delete(t.Context(), pv)
	if _, gone := os.Stat(directory(pv)); err == nil || gone != nil {
		t.Errorf("Delete = %v, and the directory: %v; want an error, and the directory", err, gone)
	}
}
