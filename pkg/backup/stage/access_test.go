package stage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/layout"
)

func TestWhoCountsAgain(t *testing.T) {
	kubeconfig := func(text string) atrest.Secret {
		return atrest.Secret{Type: "cairn-os.io/kubeconfig", Data: map[string][]byte{"kubeconfig.json": []byte(text)}}
	}
	var a Access
	for _, s := range []atrest.Secret{
		kubeconfig(`{"id": "1", "user": "carl", "groups": ["cairn:admins"], "expires": "2027-02-01T00:00:00Z"}`),
		kubeconfig(`{"id": "2", "user": "revoked", "expires": "2027-02-01T00:00:00Z", "revoked": "2027-01-01T00:00:00Z"}`),
		kubeconfig(`{"id": "3", "user": "expired", "expires": "2027-01-01T00:00:00Z"}`),
		kubeconfig(`{"damaged`),
		{Name: "cairn-node-till-2", Type: "cairn-os.io/node"},
		{Name: "cairn-node-of-the-owner", Type: "Opaque"},
		{Name: "cairn-token-x4k2p9", Type: "cairn-os.io/token"},
		{Name: "cairn-token-config", Type: "cairn-os.io/token"},
		{Name: "cairn-token-config-agent", Type: "cairn-os.io/token", Data: map[string][]byte{"instead": []byte("x4k2p9")}},
	} {
		a.add(s, time.Date(2027, 1, 4, 0, 0, 0, 0, time.UTC))
	}
	if len(a.Kubeconfigs) != 1 || len(a.tokens) != 1 {
		t.Fatalf("Access = %+v; want one kubeconfig, and one token that ends", a)
	}
	got := fmt.Sprint(a.Kubeconfigs[0].User, a.Kubeconfigs[0].Groups, a.Nodes, a.ConfigTokens, a.tokens[0].ID)
	if want := "carl[cairn:admins] [till-2] [cairn.token]x4k2p9"; got != want {
		t.Errorf("Access = %s; want %s", got, want)
	}
}

// TestBlankMachineEndsTokens stages a backup of 0.1.0, which has the lasting token agent.
func TestBlankMachineEndsTokens(t *testing.T) {
	for _, answer := range []error{nil, errors.New("no")} {
		b := frozenBackup(t)
		root := t.TempDir()
		must(t, os.MkdirAll(root+layout.StateDir, 0o700))
		var asked []*Access
		r := Restore{Progress: io.Discard, Confirm: func(_ backup.Header, c Choice) error { asked = append(asked, c.Access); return answer }}
		s := Stager{Root: root, Choice: Choice{Cluster: true, IsNew: true, Join: "builds no store", Membership: b.Membership}}
		s.Review = func() error { return r.review(b, s, &s.Choice) }
		plan, err := s.Run(t.Context(), b)
		if !errors.Is(err, answer) || len(asked) != 1 || asked[0] == nil {
			t.Fatalf("Run = %v after the questions %v; want one, and %v", err, asked, answer)
		}
		if answer == nil {
			must(t, plan.PlaceFiles(root))
		} else if _, err := os.Stat(root + restore.Dir); err == nil {
			t.Error("a restore that the owner has declined leaves its files")
		}
		list, err := revocation.Open(filepath.Join(root, layout.ServerDir, revocation.FileName))
		if must(t, err); list.Has(revocation.Token, "agent") != (answer == nil) {
			t.Errorf("after the answer %v the revocations are %+v", answer, list.Current(time.Now()))
		}
	}
}
