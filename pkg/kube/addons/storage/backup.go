package storage

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/smallfile"
)

// optsOut reports whether a claim asks to stay out of backups. A value that says nothing clear leaves it in.
func optsOut(c *corev1.PersistentVolumeClaim) bool {
	return strings.EqualFold(c.Annotations[volumes.BackupAnnotation], "false")
}

// backupWarning returns why a claim's annotation for backups has no effect, or "". v is the volume that the claim names, or nil.
func backupWarning(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) string {
	value, annotated := c.Annotations[volumes.BackupAnnotation]
	switch {
	case !annotated || optsOut(c):
		return ""
	case v != nil && !isLocalPath(v):
		return fmt.Sprintf("the claim %s/%s is in no backup: %s works only for local-path volumes", c.Namespace, c.Name, volumes.BackupAnnotation)
	case !strings.EqualFold(value, "true"):
		return fmt.Sprintf(`the claim %s/%s stays in backups: %s must be "true" or "false"`, c.Namespace, c.Name, volumes.BackupAnnotation)
	}
	return ""
}

// otherClaims returns volumes.List.OtherClaims, sorted.
func (k *Keeper) otherClaims() (names []string) {
	for _, c := range changes.List[corev1.PersistentVolumeClaim](k.claims) {
		v := cached[corev1.PersistentVolume](k.volumes, c.Spec.VolumeName)
		if isBound(v, c) && !isLocalPath(v) && (k.Server || nodeOf(v) == k.Node) {
			names = append(names, c.Namespace+"/"+c.Name)
		}
	}
	slices.Sort(names)
	return names
}

var (
	// lastingDirs are the directories whose files outlive a restart.
	lastingDirs = []string{"/data", "/home", "/media", "/mnt", "/opt", "/srv", "/usr/local", "/var"}
	// systemDirs are those below lastingDirs that the machine fills itself. Log collectors and drivers mount them.
	systemDirs = []string{
		"/opt/cni", "/var/cache", "/var/lib/cni", "/var/lib/containerd", "/var/lib/kubelet", "/var/lib/rancher/k3s", "/var/lock", "/var/log",
		"/var/run", layout.ContainerdDir, layout.TempDir,
	}
)

// staticPods returns the pods in the kubelet's directory. The API lacks one whose mirror Pod Security has refused.
func staticPods(dir string) (pods []*corev1.Pod) {
	entries, _ := os.ReadDir(dir) // the kubelet reports what cannot be read
	for _, e := range entries {
		text, err := smallfile.Read(filepath.Join(dir, e.Name()), maxStaticPod)
		if pod := new(corev1.Pod); err == nil && !strings.HasPrefix(e.Name(), ".") && yaml.Unmarshal(text, pod) == nil {
			pods = append(pods, pod)
		}
	}
	return pods
}

// maxStaticPod is the size in bytes of the largest file that the kubelet reads.
const maxStaticPod = 10 << 20

// hostPaths returns the paths that the pods mount from their machine and that may hold data, sorted.
func hostPaths(pods []*corev1.Pod) (paths []string) {
	for _, pod := range pods {
		for _, v := range pod.Spec.Volumes {
			if v.HostPath == nil || ptr.Deref(v.HostPath.Type, "") == corev1.HostPathSocket {
				continue
			}
			p := path.Clean(v.HostPath.Path)
			holds := func(dir string) bool { return strings.HasPrefix(p+"/", dir+"/") }
			if slices.ContainsFunc(lastingDirs, holds) && !slices.ContainsFunc(systemDirs, holds) {
				paths = append(paths, p)
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
