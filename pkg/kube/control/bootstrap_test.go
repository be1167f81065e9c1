package control

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/upgrade/migrate/objects"
)

// TestBootstrapOutlastsABusyServer fails two requests in the middle of the bootstrap.
func TestBootstrapOutlastsABusyServer(t *testing.T) {
	forbidden := func(why string) error {
		return apierrors.NewForbidden(rbacv1.Resource("clusterrolebindings"), "x", errors.New(why))
	}
	key := filepath.Join(t.TempDir(), "encryption.yaml")
	if err := os.WriteFile(key, []byte("a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	noLeader := &apierrors.StatusError{ErrStatus: metav1.Status{Code: 500, Message: "rpc error: code = Unavailable desc = error reading from server: EOF"}}
	for problem, passes := range map[error]bool{
		forbidden("not yet ready to handle request"):             true,
		apierrors.NewTimeoutError("request did not complete", 0): true,
		noLeader: true,
		apierrors.NewInternalError(errors.New("a broken object")): false,
		os.ErrDeadlineExceeded:                   true,
		forbidden("a policy denied the request"): false,
	} {
		synctest.Test(t, func(t *testing.T) {
			client, requests := fake.NewClientset(), 0
			client.PrependReactor("create", "clusterrolebindings", func(clienttesting.Action) (bool, runtime.Object, error) {
				requests++
				return requests <= 2, nil, problem
			})
			var said []string
			p := &plane{client: client, log: slog.New(slog.DiscardHandler), warnings: newWarnings(func(text string) { said = append(said, text) })}
			p.migration = objects.Cluster{Client: client, EncryptionFile: key}
			err := p.bootstrap(t.Context())
			if !passes {
				if !errors.Is(err, problem) {
					t.Errorf("bootstrap() = %v; want %v", err, problem)
				}
				return
			}
			_, missing := client.RbacV1().ClusterRoleBindings().Get(t.Context(), joiningGroup, metav1.GetOptions{})
			if err != nil || missing != nil {
				t.Errorf("after %q: bootstrap() = %v; the last binding: %v", problem, err, missing)
			}
			if len(said) != 2 || !strings.Contains(said[0], problem.Error()) || said[1] != "" {
				t.Errorf("the status said %q; want %q, and then nothing", said, problem)
			}
		})
	}
}
