package helm

import (
	"slices"
	"testing"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"helm.sh/helm/v4/pkg/release/common"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
)

func TestForceConflictsNeedsServerSideApply(t *testing.T) {
	const force = "--force-conflicts=true"
	for _, tt := range []struct {
		serverSide helmv1.ServerSide
		methods    []string // of the revisions; Helm 3 recorded none
		want       bool
	}{
		{"", nil, true},
		{"false", nil, false},
		{"false", []string{"ssa"}, false},
		{"true", []string{"csa"}, true},
		{"", []string{""}, false},
		{"auto", []string{"ssa", "csa"}, false},
		{"auto", []string{"csa", "ssa"}, true},
	} {
		var revisions []*releasev1.Release
		for i, method := range tt.methods {
			revisions = append(revisions, &releasev1.Release{Version: i + 1, ApplyMethod: method, Info: &releasev1.Info{Status: common.StatusFailed}})
		}
		j := &job{args: []string{"upgrade", force}, serverSide: tt.serverSide}
		digest := j.digest()
		if got := j.after(revisions).args; slices.Contains(got, force) != tt.want || j.digest() != digest {
			t.Errorf("serverSide %q after %q: %q; want %s: %v, and the job unchanged", tt.serverSide, tt.methods, got, force, tt.want)
		}
	}
}
