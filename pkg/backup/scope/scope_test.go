package scope

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/layout"
)

func TestOf(t *testing.T) {
	volume := func(claim, node string, backup bool) volumes.Volume {
		return volumes.Volume{Name: "pvc-" + claim, Namespace: "shop", Claim: claim, Node: node, Path: volumes.Dir + "/pvc-" + claim, Backup: backup}
	}
	list := volumes.List{
		Node: "till", OtherClaims: []string{"shop/nfs"}, HostPaths: []string{"/data/menu", "/srv/a", "/srv/b"},
		Volumes: []volumes.Volume{
			volume("db", "till", true), volume("cache", "till", false), volume("renamed", "old", true), volume("far", "hub", true), volume("tmp", "hub", false),
		},
		Unbound: []volumes.Volume{volume("kept", "till", false), volume("nfs", "till", false)},
	}
	const files = "container images, and the machine's other files, such as those in /data and /home"
	rest := []string{
		"claims of other classes than local-path: shop/nfs", "volumes whose claims were deleted: shop/kept",
		"host paths that pods mount: /data/menu, /srv/a and 1 more", files,
	}
	for _, tt := range []struct {
		name            string
		server, listed  bool
		claims, leftOut []string
	}{
		{"a server", true, true, []string{"shop/db", "shop/renamed"}, slices.Concat([]string{
			"claims that opted out: shop/cache, shop/tmp", "claims on other machines, which make their own backups: shop/far on hub",
		}, rest)},
		{"an agent", false, true, []string{"shop/db", "shop/renamed"}, slices.Concat([]string{"claims that opted out: shop/cache"}, rest)},
		{"no list", true, false, nil, []string{"all claims, because local-storage is disabled or the node has not listed them yet", files}},
	} {
		root := t.TempDir()
		pods := root + layout.StaticPodDir
		err := errors.Join(os.MkdirAll(root+volumes.Dir+"/pvc-renamed", 0o700), os.MkdirAll(filepath.Dir(root+volumes.ListPath), 0o700),
			os.MkdirAll(pods+"/old", 0o700), os.WriteFile(pods+"/scale.yaml", nil, 0o600), os.WriteFile(pods+"/.scale.yaml.swp", nil, 0o600))
		if tt.listed {
			err = errors.Join(err, list.Save(root+volumes.ListPath))
		}
		if err != nil {
			t.Fatal(err)
		}
		s, err := Of(root, tt.server)
		if d := cmp.Diff([][]string{tt.claims, {"scale.yaml"}, tt.leftOut}, [][]string{s.Claims(), s.StaticPods, s.LeftOut.Lines(2)}); d != "" || err != nil {
			t.Errorf("%s: %v (-want +got):\n%s", tt.name, err, d)
		}
	}
}
