package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestStranded(t *testing.T) {
	type pods = []corev1.Pod
	type codes = []problem.Code
	mounts := func(claims ...string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			for _, claim := range claims {
				source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
				p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{VolumeSource: source})
			}
		}
	}
	const hour = time.Hour
	stuck := codes{problem.PodOnDeadNode, problem.WorkloadDown}
	for _, tt := range []struct {
		name   string
		wanted int32
		pods   pods
		want   codes
		remedy string // of the first problem
	}{
		{"on the dead node", 1, pods{pod("dead", hour, ready, mounts("db", "cache"))}, stuck, "`cairnctl volumes recover dead`"},
		{"waits for a node", 1, pods{pod("", 0, starts, mounts("cache", "db"))}, stuck, "`cairnctl volumes recover dead`"},
		{"its Node is deleted", 1, pods{pod("", 0, starts, mounts("old"))}, stuck, "`cairnctl volumes recover gone`"},
		{"in no backup", 1, pods{pod("dead", hour, mounts("cache"))}, stuck, "`cairnctl volumes recover shop/cache --allow-empty`"},
		{"on a file server", 1, pods{pod("dead", hour, mounts("nfs"))}, stuck, "`kubectl delete node dead`"},
		{"one of two", 2, pods{pod("dead", hour, mounts("db")), pod("till", hour, ready)}, codes{problem.WorkloadDegraded}, "`cairnctl volumes recover dead`"},
	} {
		v := shop("StatefulSet", tt.wanted, tt.pods)
		v.volumes = []volumes.Volume{
			{Namespace: "shop", Claim: "cache", Node: "dead"}, {Namespace: "shop", Claim: "db", Node: "dead", Backup: true},
			{Namespace: "shop", Claim: "old", Node: "gone", Backup: true},
		}
		if got := v.ofWorkloads(); !slices.Equal(got.Codes(), tt.want) || !strings.Contains(got[0].Remedy, tt.remedy) {
			t.Errorf("%s: problems %v; want %v with %s", tt.name, got, tt.want, tt.remedy)
		}
	}
}
