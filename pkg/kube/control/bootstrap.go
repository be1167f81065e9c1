package control

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/control/relay"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// poll is how often the server checks the state of its apiserver while that starts.
const poll = 100 * time.Millisecond

// joiningGroup is the group of a machine that asks for its first certificates. pkg/cluster/join assigns it.
const joiningGroup = "cairn:joining"

// awaitServer waits until the apiserver says that it is ready.
func awaitServer(ctx context.Context, client kubernetes.Interface) error {
	return retry.Poll(ctx, poll, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		_, err := client.Discovery().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx)
		return err == nil
	})
}

// awaitDefaults waits for the object that the controllers create and all pods need.
func awaitDefaults(ctx context.Context, client kubernetes.Interface) error {
	return retry.Poll(ctx, poll, func(ctx context.Context) bool {
		_, err := client.CoreV1().ServiceAccounts(metav1.NamespaceDefault).Get(ctx, "default", metav1.GetOptions{})
		return err == nil
	})
}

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

// bootstrap repeats createObjects for as long as the apiserver is too busy. A new start would be no quicker: the node runs by then.
func (p *plane) bootstrap(ctx context.Context) error {
	warn := p.warnings.about("bootstrap")
	defer warn("")
	for {
		err := p.createObjects(ctx)
		if !transient(err) {
			return err
		}
		p.log.Warn("the apiserver is busy; trying again", "error", err)
		warn("the API server is busy: " + err.Error())
		if err := retry.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
}

// transient reports whether a request failed only because the apiserver had no time for it, or its store was changing leaders.
func transient(err error) bool {
	if err == nil {
		return false
	}
	switch apierrors.ReasonForError(err) {
	case metav1.StatusReasonTimeout, metav1.StatusReasonServerTimeout, metav1.StatusReasonTooManyRequests, metav1.StatusReasonServiceUnavailable:
		return true
	case metav1.StatusReasonForbidden: // an admission plugin is not ready, although /readyz has passed
		return strings.Contains(err.Error(), "not yet ready to handle request")
	case metav1.StatusReasonUnknown, metav1.StatusReasonInternalError: // the apiserver passes on the store's error as text
		if strings.Contains(err.Error(), "code = "+codes.Unavailable.String()) {
			return true
		}
	}
	return utilnet.IsTimeout(err)
}

// createObjects creates the objects that Cairn's own parts need. Every server does it at every start. The first server of the cluster also
// makes the tokens and settings.
func (p *plane) createObjects(ctx context.Context) error {
	o, client := p.options, p.client
	// The apiserver makes it too, but a moment later. The lease is in it, and a failed attempt to take that would delay the start by 2 s.
	system := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: leaseNamespace}}
	if _, err := client.CoreV1().Namespaces().Create(ctx, system, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create namespace %s: %w", leaseNamespace, err)
	}
	if err := p.migration.Convert(ctx); err != nil {
		return err
	}
	for _, role := range relay.Roles() {
		_, err := client.RbacV1().ClusterRoles().Create(ctx, &role, metav1.CreateOptions{})
		if err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("create cluster role %s: %w", role.Name, err)
		}
	}
	for _, b := range bindings() {
		_, err := client.RbacV1().ClusterRoleBindings().Create(ctx, &b, metav1.CreateOptions{})
		if err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("create cluster role binding %s: %w", b.Name, err)
		}
	}
	for _, policy := range []*admissionv1.ValidatingAdmissionPolicy{nodePolicy(), podPolicy(), hostPortPolicy(), recordPolicy()} {
		if err := ensurePolicy(ctx, client, policy); err != nil {
			return err
		}
	}
	if o.Founding != nil {
		err := join.Found(ctx, client, join.FoundOptions{
			Token: o.Founding.Token, AgentToken: o.Founding.AgentToken, Identity: o.Identity, Settings: o.Settings, Node: o.Node,
			Keys: o.tokenKeys(), FormerIdentities: o.FormerIdentities, Log: p.log,
		})
		if err != nil {
			return fmt.Errorf("found the cluster: %w", err)
		}
	}
	return recordSelf(ctx, client, o)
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
