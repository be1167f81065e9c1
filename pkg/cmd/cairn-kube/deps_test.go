package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestDeps keeps the commands of cairn-tools out of the daemons, each of which would run their initialisers.
func TestDeps(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").Output()
	deps := strings.Fields(string(out))
	if err != nil || !slices.Contains(deps, "k8s.io/kubernetes/cmd/kubelet/app") {
		t.Fatalf("go list found %d packages, error %v; want the kubelet among them", len(deps), err)
	}
	for _, banned := range []string{
		"k8s.io/kubectl/pkg/cmd/util", "sigs.k8s.io/kustomize/api/krusty", "helm.sh/helm/v4/pkg/action", "helm.sh/helm/v4/pkg/kube",
		"github.com/containerd/containerd/v2/cmd/ctr/app",
	} {
		if slices.Contains(deps, banned) {
			t.Errorf("cairn-kube links %s, which belongs to cairn-tools", banned)
		}
	}
}
