package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/control/relay"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// The bootstrap repeats what failed after a pause, which doubles from the first to the last.
const bootstrapFirstPause, bootstrapLastPause = time.Second, 30 * time.Second

// joiningGroup is the group of a machine that asks for its first certificates. pkg/cluster/join assigns it.
const joiningGroup = "cairn:joining"

// bindings returns the rights that Cairn's parts need and Kubernetes does not give them by default.
func bindings() []rbacv1.ClusterRoleBinding {
	bind := func(name, role, kind, subject string) rbacv1.ClusterRoleBinding {
		return rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role},
			Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: kind, Name: subject}},
		}
	}
	return []rbacv1.ClusterRoleBinding{
		// The apiserver asks kubelets, for logs and exec.
		bind("cairn:kubelet-api-admin", "system:kubelet-api-admin", rbacv1.UserKind, pki.APIServerUser),
		// A node's kube-proxy, pod network and balancer use the kubelet's certificate.
		bind("cairn:node-proxier", "system:node-proxier", rbacv1.GroupKind, pki.NodeGroup),
		// The group of "cairnctl kubeconfig" for administrators. Unlike those of system:masters, its rights can be taken back.
		bind(adminsGroup, "cluster-admin", rbacv1.GroupKind, adminsGroup),
		// A machine that joins asks for the kubelet's certificates.
		bind(joiningGroup, "system:node-bootstrapper", rbacv1.GroupKind, joiningGroup),
	}
}

// step writes one thing that Cairn's own parts need, unless that is as it should be.
type step struct {
	object string
	write  func(context.Context) error
}

// bootstrap writes the objects that Cairn's own parts need. Every server does it at every start. What is refused does not keep the
// control plane from starting: the controllers may be what ends the refusal.
type bootstrap struct {
	convert func(context.Context) error // the migrations; nothing is written before them
	steps   []step                      // those that are left
	admit   func()                      // lets machines join; called after the last step
	trial   Trial
	board   *problem.Board
	log     *slog.Logger

	converted chan struct{} // closed once this release can read the cluster's objects
	tried     chan struct{} // closed once each step is done or was refused
}

func (p *plane) newBootstrap() *bootstrap {
	all := append([]step{{"this server's revocations", p.revocations.reapply}}, steps(p.client, p.options, p.log)...)
	return &bootstrap{
		convert: p.migration.Convert, steps: all, admit: p.admitMachines,
		trial: p.options.Trial, board: p.options.Problems, log: p.log, converted: make(chan struct{}), tried: make(chan struct{}),
	}
}

// run repeats the steps until all are done, and then waits for the end of ctx. It returns an error if the objects are of a later release,
// or if a release on trial cannot write its objects.
func (b *bootstrap) run(ctx context.Context) error {
	tried := sync.OnceFunc(func() { close(b.tried) })
	for pause := bootstrapFirstPause; ; pause = min(2*pause, bootstrapLastPause) {
		problems, errs := b.attempt(ctx)
		if ctx.Err() != nil {
			return nil
		}
		b.board.Set("bootstrap", problems...)
		err := errors.Join(errs...)
		if err == nil {
			b.admit()
			tried()
			<-ctx.Done()
			return nil
		}
		if refused := slices.ContainsFunc(errs, func(err error) bool { return !transient(err) }); refused {
			if errors.Is(err, migrate.ErrLater) || b.trial.fails(ctx) {
				return err
			}
			tried()
		}
		b.log.Warn("the cluster's objects are not written; trying again", "error", err, "pause", pause)
		if retry.Pause(ctx, pause) != nil {
			return nil
		}
	}
}

// attempt tries once what is left to do.
func (b *bootstrap) attempt(ctx context.Context) (problems []problem.Problem, errs []error) {
	if b.convert != nil {
		if err := b.convert(ctx); err != nil {
			return []problem.Problem{migrationFailure(err)}, []error{err}
		}
		b.convert = nil
		close(b.converted)
	}
	b.steps = slices.DeleteFunc(b.steps, func(s step) bool {
		if slices.ContainsFunc(errs, transient) { // the next step would only wait as long
			return false
		}
		err := s.write(ctx)
		if err != nil {
			problems = append(problems, failure(problem.SetupIncomplete, s.object, "not written, so this server admits no machines", err))
			errs = append(errs, fmt.Errorf("%s: %w", s.object, err))
		}
		return err == nil
	})
	return problems, errs
}

func migrationFailure(err error) problem.Problem {
	const object = "the cluster's objects"
	if errors.Is(err, migrate.ErrLater) {
		return problem.MigrationFailed.New(object, "%v", migrate.ErrLater).WithRemedy("Run that release or a newer one: `cairnctl upgrade`.")
	}
	return failure(problem.MigrationFailed, object, "not converted, so this server admits no machines and runs none of Cairn's own controllers", err)
}

// steps returns what a server writes. The first server of the cluster also makes the tokens and settings.
func steps(client kubernetes.Interface, o Options, log *slog.Logger) []step {
	var all []step
	add := func(object string, write func(context.Context) error) { all = append(all, step{object, write}) }
	// The apiserver makes it too, but a moment later. The lease is in it, and a failed attempt to take that would delay the start by 2 s.
	add("Namespace "+leaseNamespace, func(ctx context.Context) error {
		return ensure(ctx, client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: leaseNamespace}}, nil)
	})
	for _, role := range relay.Roles() {
		add("ClusterRole "+role.Name, func(ctx context.Context) error { return ensure(ctx, client.RbacV1().ClusterRoles(), &role, nil) })
	}
	for _, b := range bindings() {
		add("ClusterRoleBinding "+b.Name, func(ctx context.Context) error { return ensure(ctx, client.RbacV1().ClusterRoleBindings(), &b, nil) })
	}
	for _, policy := range []*admissionv1.ValidatingAdmissionPolicy{nodePolicy(), podPolicy(), hostPortPolicy(), recordPolicy()} {
		add("ValidatingAdmissionPolicy "+policy.Name, func(ctx context.Context) error { return ensurePolicy(ctx, client, policy) })
	}
	if o.Founding != nil {
		add("the cluster's tokens and settings", func(ctx context.Context) error {
			return join.Found(ctx, client, join.FoundOptions{
				Token: o.Founding.Token, AgentToken: o.Founding.AgentToken, Identity: o.Identity, Settings: o.Settings, Node: o.Node,
				Keys: o.tokenKeys(), FormerIdentities: o.FormerIdentities, Log: log,
			})
		})
		if o.Founding.Follow != nil {
			add("this server's pod network", func(ctx context.Context) error { return o.Founding.Follow(ctx, client) })
		}
	}
	add("Secret "+join.Namespace+"/"+join.NodePrefix+o.Node, func(ctx context.Context) error { return recordSelf(ctx, client, o) })
	return all
}

// recordSelf writes the record of this server: the name of its node and its addresses. Both may have changed since the last start.
func recordSelf(ctx context.Context, client kubernetes.Interface, o Options) error {
	if o.Identity == "" {
		return nil
	}
	if err := join.Record(ctx, client, o.Node, o.Identity, membership.Server, o.FormerIdentities...); err != nil {
		return fmt.Errorf("record the own node: %w", err)
	}
	if err := join.SetAddresses(ctx, client, o.Node, o.addresses); err != nil {
		return fmt.Errorf("record the own addresses: %w", err)
	}
	return nil
}
