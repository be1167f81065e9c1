package site

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/layout"
)

func TestFrozenAnnotation(t *testing.T) {
	const sample = "fleet/1.3/annotation.json"
	var a annotation
	frozen.Decode(t, sample, &a)
	frozen.Same(t, sample, &a)
}

// TestCredentials reads the files that package pki writes.
func TestCredentials(t *testing.T) {
	root := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	o := pki.Options{Dir: filepath.Join(root, layout.ServerTLSDir), Node: "till"}
	_, err := pki.EnsureCAs(o)
	check(err)
	_, err = pki.EnsureLeaf(o, pki.KubeletClient)
	check(err)
	check(os.CopyFS(filepath.Join(root, layout.AgentTLSDir), os.DirFS(o.Dir)))
	check(os.Link(pki.PairFile(o.Dir, pki.StoreCA), filepath.Join(root, layout.NodeDir, identityFile))) // any key

	r, err := LoadRoster(root, "site", nil)
	check(err)
	if ca, ok := r.Signer.Verify(fleet.ForSite, "site"); !ok || !slices.Contains(r.Trusted, ca) {
		t.Errorf("no trusted CA has endorsed the site: %+v", r)
	}
	if again, _ := LoadRoster(root, "site", nil); !reflect.DeepEqual(r, again) {
		t.Error("the roster changes by itself, so each minute would cost a report")
	}
	a, err := LoadAgent(root)
	check(err)
	machine, ok := a.Identity.Verify(fleet.ForCertificate, fleet.FingerprintOf(a.Certificate.Leaf.RawSubjectPublicKeyInfo))
	if !ok || machine != identityOf(root) || len(a.Certificate.Certificate) != 2 {
		t.Errorf("the agent shows %d certificates, endorsed by %s: %v", len(a.Certificate.Certificate), machine, ok)
	}

	text, _ := json.Marshal(annotation{Identity: machine})
	var n node
	n.Metadata.Name, n.Metadata.Annotations = "till", map[string]string{status.ReportAnnotation: string(text)}
	if got, want := n.agentID(), fleet.AgentIDOf("till", machine); got != want {
		t.Errorf("agentID = %q; want %q", got, want)
	}
	if n.Metadata.Labels = map[string]string{serverLabel: "true"}; n.agentID() != "" {
		t.Error("a server counts as an agent")
	}
}
