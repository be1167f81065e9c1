package diagnosis

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/problem"
)

// maxStaticPod is the size of the largest file that the kubelet reads, in bytes.
const maxStaticPod = 10 << 20

// staticPodTime is how long the kubelet may take to make a pod of a file. It reads the directory every 20 seconds.
const staticPodTime = 2 * settleTime

// ofStaticPods returns the files in this machine's directory of static pods that are no pod, neither in the API nor in the runtime. Only
// the kubelet's log says that it has refused one.
func (v view) ofStaticPods(dir string) (all problem.List) {
	node := v.nodes[v.own]
	if v.running == nil || !isReady(node) || v.now.Sub(readiness(node).LastTransitionTime.Time) < staticPodTime {
		return nil
	}
	entries, _ := os.ReadDir(dir) // most machines have none
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		info, err := os.Stat(path)
		isRead := err == nil && info.Mode().IsRegular() && !strings.HasPrefix(e.Name(), ".")
		if !isRead || v.now.Sub(info.ModTime()) < staticPodTime {
			continue
		}
		if info.Size() > maxStaticPod || !v.hasStaticPod(path) {
			all = append(all, problem.StaticPodRefused.New(path, "the kubelet of %s has made no pod of this file", v.own))
		}
	}
	return all
}

func (v view) hasStaticPod(path string) bool {
	var file metav1.PartialObjectMetadata
	if text, err := os.ReadFile(path); err != nil || yaml.Unmarshal(text, &file) != nil {
		return false
	}
	namespace, name := cmp.Or(file.Namespace, metav1.NamespaceDefault), file.Name+"-"+v.own
	mirrored := slices.ContainsFunc(v.pods, func(p corev1.Pod) bool { return p.Namespace == namespace && p.Name == name })
	return mirrored || v.running[namespace+"/"+name] // the API server may refuse the mirror of a pod that runs
}
