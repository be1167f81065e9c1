package join

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// FormerName is a name that a machine had before its present one. The controller in pkg/kube/control/nodes moves what belongs to
// that Node to the present one, and then calls ClearFormer.
type FormerName struct {
	Name     string `json:"name"`
	Identity string `json:"identity"` // by which the machine had the name
	// Heartbeat is when the kubelet had last renewed the Lease of that name, by its own clock. A later one shows that a second
	// machine runs with a copy of the disk.
	Heartbeat time.Time `json:"heartbeat,omitzero"`
}

// wasNameOf reports whether have is an earlier name of the machine that r describes. formerIdentities are a server's; see
// membership.Membership.
func (have record) wasNameOf(r record, formerIdentities []string) bool {
	if have.Name == r.Name || have.Role != r.Role {
		return false
	}
	switch r.Role {
	case membership.Server:
		return have.Identity == r.Identity || slices.Contains(formerIdentities, have.Identity)
	case membership.Agent:
		// With a token, any machine can take the name of an agent that is switched off. It must not carry that agent's volumes away.
		return have.Identity == r.Identity && !have.inherited
	}
	return false // a witness has no Node
}

// formerNames returns the names that the machine of r had before.
func formerNames(ctx context.Context, client kubernetes.Interface, r record, formerIdentities []string) ([]FormerName, error) {
	records, err := listRecords(ctx, client)
	if err != nil {
		return nil, err
	}
	var all []FormerName
	for _, have := range records {
		if !have.wasNameOf(r, formerIdentities) {
			continue
		}
		at, err := Heartbeat(ctx, client, have.Name)
		if err != nil {
			return nil, err
		}
		all = append(all, FormerName{have.Name, have.Identity, at})
	}
	return all, nil
}

// Heartbeat returns when a node's kubelet last renewed its Lease, by that machine's clock. It is zero if there is no Lease.
func Heartbeat(ctx context.Context, client kubernetes.Interface, node string) (time.Time, error) {
	l, err := client.CoordinationV1().Leases(corev1.NamespaceNodeLease).Get(ctx, node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return time.Time{}, nil
	case err != nil:
		return time.Time{}, fmt.Errorf("read lease of node %s: %w", node, err)
	case l.Spec.RenewTime == nil:
		return time.Time{}, nil
	}
	return l.Spec.RenewTime.Time, nil
}

// ClearFormer removes a former name from the record of a node.
func ClearFormer(ctx context.Context, client kubernetes.Interface, node, former string) error {
	return edit(ctx, client, node, func(r *record) {
		r.Former = slices.DeleteFunc(r.Former, func(f FormerName) bool { return f.Name == former })
	})
}
