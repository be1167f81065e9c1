package join

import (
	"path/filepath"
	"testing"

	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

func TestAdoptFlannel(t *testing.T) {
	old, client := membership.DefaultSettings(), fake.NewClientset()
	old.Flannel = "vxlan"
	path := filepath.Join(t.TempDir(), "membership.json")
	anew, err := Joiner{Machine: Machine{Node: "hub"}}.foundedMembership()
	if err != nil || anew.Settings.Flannel != "wireguard" {
		t.Fatalf("a new cluster has %+v, %v; want wireguard", anew, err)
	}
	if err := anew.Save(path); err != nil {
		t.Fatal(err)
	}
	if err := createSettings(t.Context(), client, old); err != nil {
		t.Fatal(err)
	}
	for _, want := range []bool{true, false} {
		if changed, err := AdoptFlannel(t.Context(), client, path); changed != want || err != nil {
			t.Errorf("AdoptFlannel = %v, %v; want %v", changed, err, want)
		}
	}
	if m, err := membership.Load(path); err != nil || m.Settings.Flannel != "vxlan" {
		t.Errorf("the membership is %+v, %v; want the cluster's vxlan", m, err)
	}
}
