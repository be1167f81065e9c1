package control

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestRevocationsOutliveTheStore revokes while the list cannot be written, and later starts the server on a store from before that.
func TestRevocationsOutliveTheStore(t *testing.T) {
	o, log := testOptions(), slog.New(slog.DiscardHandler)
	o.Problems, o.DataDir = &problem.Board{}, filepath.Join(t.TempDir(), "missing")
	leaked := secretOf(join.NodeRecord{})
	leaked.Name, leaked.Type = join.TokenPrefix+"leaked", join.TokenType
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		live := fake.NewClientset(leaked)
		r := newRevocations(o, live, nil, log)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go r.run(ctx)
		synctest.Wait()
		must(join.RevokeToken(ctx, live, "leaked"))
		r.add(revocation.Revocation{Kind: revocation.Kubeconfig, ID: "0123456789", User: "carl", Time: time.Now()})
		if synctest.Wait(); !o.Problems.List().Has(problem.RevocationsNotSaved) {
			t.Errorf("the problems are %v; want that the list is not saved", o.Problems.List())
		}
		must(os.Mkdir(o.DataDir, 0o700))
		time.Sleep(saveAgain)
		if synctest.Wait(); len(o.Problems.List()) > 0 {
			t.Errorf("the problems are %v; want none", o.Problems.List())
		}
	})
	restored := fake.NewClientset(leaked)
	must(newRevocations(o, restored, nil, log).reapply(t.Context()))
	if _, err := restored.CoreV1().Secrets(join.Namespace).Get(t.Context(), leaked.Name, metav1.GetOptions{}); err == nil {
		t.Error("the revoked token is back")
	}
	if all, err := access.List(t.Context(), restored); err != nil || len(all) == 0 || all[0].User != "carl" || all[0].Revoked.IsZero() {
		t.Errorf("the kubeconfigs are %+v, %v; want carl's, revoked", all, err)
	}
}
