package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// storeError returns an error of the store as the apiserver passes it on.
func storeError(text string) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{Code: 500, Message: text}}
}

func forbidden(why string) error {
	return apierrors.NewForbidden(rbacv1.Resource("clusterrolebindings"), "x", errors.New(why))
}

var (
	errNoSpace  = storeError(rpctypes.ErrNoSpace.Error())
	errNoLeader = storeError("rpc error: code = Unavailable desc = error reading from server: EOF")
)

func trialThatIs(on bool) Trial {
	return Trial{On: func(context.Context) (bool, error) { return on, nil }}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestFailureNamesTheCauseAndQuotesNothing(t *testing.T) {
	for _, tt := range []struct {
		err       error
		want      string
		transient bool
	}{
		{forbidden("not yet ready to handle request"), "no: the API server or its datastore is busy", true},
		{apierrors.NewTimeoutError("hunter2", 0), "no: the API server or its datastore is busy", true},
		{os.ErrDeadlineExceeded, "no: the API server or its datastore is busy", true},
		{errNoLeader, "no: the API server or its datastore is busy", true},
		{errNoSpace, "no: the datastore has no space", false},
		{&os.PathError{Op: "open", Path: "hunter2", Err: syscall.ENOSPC}, "no: the disk has no space or no inodes left", false},
		{apierrors.NewServiceUnavailable(`admission webhook "a.example" denied the request: hunter2`), "no: webhook a.example denies a request", false},
		{storeError(`failed calling webhook "a.example": Post "https://hunter2"`), "no: webhook a.example does not answer", false},
		{apierrors.NewInternalError(errors.New("hunter2")), "no", false},
	} {
		got := failure(problem.SetupIncomplete, "", "no", tt.err)
		if got.Text != tt.want || strings.Contains(got.Remedy, "hunter2") || transient(tt.err) != tt.transient {
			t.Errorf("%v: failure() = %q, transient() = %t; want %q, %t", tt.err, got, transient(tt.err), tt.want, tt.transient)
		}
	}
}

// testBootstrap returns the bootstrap of a server that joined, and what says whether it admits machines.
func testBootstrap(client kubernetes.Interface) (*bootstrap, *atomic.Bool) {
	o, log, admits := DefaultOptions("shop-1"), slog.New(slog.DiscardHandler), new(atomic.Bool)
	o.DataDir = "testdata/none"
	o.Identity, o.Problems = strings.Repeat("a", 64), &problem.Board{}
	b := (&plane{client: client, options: o, log: log, revocations: newRevocations(o, client, nil, log)}).newBootstrap()
	b.convert, b.admit = func(context.Context) error { return nil }, func() { admits.Store(true) }
	return b, admits
}

// TestBootstrap has the migration, or the write of all bindings, fail for an hour.
func TestBootstrap(t *testing.T) {
	for _, tt := range []struct {
		name              string
		migration, write  error
		trial             bool
		ends, goesOn      bool // the process; its start
		hasPolicies, owns bool // meanwhile; owns: Cairn's own controllers may run
		code              problem.Code
	}{
		{name: "full store", write: errNoSpace, goesOn: true, hasPolicies: true, owns: true, code: problem.SetupIncomplete},
		{name: "no leader", write: errNoLeader, owns: true, code: problem.SetupIncomplete},
		{name: "no leader on trial", write: errNoLeader, trial: true, owns: true, code: problem.SetupIncomplete},
		{name: "refused on trial", write: forbidden("no"), trial: true, ends: true, hasPolicies: true, owns: true, code: problem.SetupIncomplete},
		{name: "migration on a full store", migration: errNoSpace, goesOn: true, code: problem.MigrationFailed},
		{name: "migration on trial", migration: errors.New("a rotation"), trial: true, ends: true, code: problem.MigrationFailed},
		{name: "later format", migration: fmt.Errorf("x: %w", migrate.ErrLater), ends: true, code: problem.MigrationFailed},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, over := fake.NewClientset(), time.Now().Add(time.Hour)
				var attempts atomic.Int32
				client.PrependReactor("create", "clusterrolebindings", func(clienttesting.Action) (bool, runtime.Object, error) {
					attempts.Add(1)
					return tt.write != nil && time.Now().Before(over), nil, tt.write
				})
				b, admits := testBootstrap(client)
				b.trial = trialThatIs(tt.trial)
				b.convert = func(context.Context) error {
					if time.Now().Before(over) {
						return tt.migration
					}
					return nil
				}
				ended := make(chan error, 1)
				go func() { ended <- b.run(t.Context()) }()
				time.Sleep(time.Hour - time.Second)
				_, missing := client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Get(t.Context(), nodePolicyName, metav1.GetOptions{})
				got := []bool{len(ended) == 1, isClosed(b.tried), missing == nil, isClosed(b.converted), admits.Load(), b.board.List().Has(tt.code)}
				if want := []bool{tt.ends, tt.goesOn, tt.hasPolicies, tt.owns, false, true}; !slices.Equal(got, want) {
					t.Errorf("ended, start goes on, policies, converted, admits, has %s: %v; want %v", tt.code, got, want)
				}
				if most := 130 * len(bindings()); int(attempts.Load()) > most {
					t.Errorf("%d writes; want a backoff that leaves at most %d", attempts.Load(), most)
				}
				if tt.ends {
					return
				}
				time.Sleep(time.Minute)
				_, missing = client.RbacV1().ClusterRoleBindings().Get(t.Context(), joiningGroup, metav1.GetOptions{})
				if missing != nil || !admits.Load() || !isClosed(b.tried) || len(b.board.List()) > 0 {
					t.Errorf("afterwards: the last binding: %v, admits %t, problems %v", missing, admits.Load(), b.board.List())
				}
			})
		})
	}
}

func TestControllerThatKeepsFailing(t *testing.T) {
	for _, tt := range []struct {
		name            string
		err             error
		upstream, trial bool
		ends            bool
		want            []problem.Code
	}{
		{name: "own", err: errNoSpace, want: []problem.Code{problem.ControllerFailing}},
		{name: "own on trial", err: errNoSpace, trial: true, want: []problem.Code{problem.ControllerFailing}},
		{name: "own, busy server", err: errNoLeader},
		{name: "own hands over", err: ErrHandOver, ends: true},
		{name: "upstream", err: errNoSpace, upstream: true, want: []problem.Code{problem.ControllersNotRunning}},
		{name: "upstream on trial", err: errNoSpace, upstream: true, trial: true, ends: true},
		{name: "upstream with wrong arguments", err: errOptions, upstream: true, ends: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				converted, over := make(chan struct{}), time.Now().Add(time.Hour)
				c := &controllers{converted: converted, trial: trialThatIs(tt.trial), board: &problem.Board{}, log: slog.New(slog.DiscardHandler)}
				run := func(ctx context.Context) error {
					if !tt.upstream && !isClosed(converted) {
						t.Error("it runs before the migration")
					}
					if time.Now().Before(over) {
						return tt.err
					}
					<-ctx.Done()
					return nil
				}
				ended := make(chan error, 1)
				go func() {
					if tt.upstream {
						ended <- c.keepUpstream(t.Context(), managerName, run)
					} else {
						ended <- c.keepOwn(t.Context(), Controller{"x", func(ctx context.Context, _ kubernetes.Interface) error { return run(ctx) }})
					}
				}()
				synctest.Wait()
				close(converted)
				time.Sleep(time.Hour - time.Second)
				if got := c.board.List().Codes(); !slices.Equal(got, tt.want) || (len(ended) == 1) != tt.ends {
					t.Errorf("problems %v, ended %t; want %v, %t", got, len(ended) == 1, tt.want, tt.ends)
				}
				time.Sleep(2 * time.Minute)
				if got := c.board.List(); len(got) > 0 {
					t.Errorf("after it works again: %v", got)
				}
			})
		})
	}
}
