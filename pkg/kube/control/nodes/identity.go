package nodes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// The Secrets that say which machine has which name. pkg/cluster/join writes them.
const (
	identityType   = join.NodeType
	identityPrefix = join.NodePrefix
	roleKey        = "role"
	joinedKey      = "joined" // when the machine got the name last, RFC 3339

	roleServer = string(membership.Server)
	roleAgent  = string(membership.Agent)
)

const (
	sweepInterval = 10 * time.Minute
	// sweepAge is how long a machine that joined may take to register its Node: it may be switched off right after.
	sweepAge = 24 * time.Hour
)

func nodeOf(identity *corev1.Secret) string { return strings.TrimPrefix(identity.Name, identityPrefix) }

func isAgent(identity *corev1.Secret) bool {
	return identity != nil && string(identity.Data[roleKey]) == roleAgent
}

// joined returns when the machine got its name.
func joined(identity *corev1.Secret) time.Time {
	at, err := time.Parse(time.RFC3339, string(identity.Data[joinedKey]))
	if err != nil {
		return identity.CreationTimestamp.Time
	}
	return at
}

// role returns the role with which the machine joined, "" if it is no member.
func (c *Controller) role(node string) string {
	s, err := c.secrets.Get(identityPrefix + node)
	if err != nil {
		return "" // a lister has no other error
	}
	return string(s.Data[roleKey])
}

// forget removes a machine from the cluster, unless its identity has changed since it was read.
func (c *Controller) forget(ctx context.Context, s *corev1.Secret) error {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	if err := join.Remove(ctx, c.o.Client, s, c.o.Withdraw); err != nil {
		return err
	}
	c.o.Log.Info("identity of a node deleted", "node", nodeOf(s), "role", string(s.Data[roleKey]))
	return nil
}

// identity reads the identity of the machine with that name from the API server. It returns nil if there is none.
func (c *Controller) identity(ctx context.Context, node string) (*corev1.Secret, error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	s, err := c.o.Client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, identityPrefix+node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("get secret %s: %w", identityPrefix+node, err)
	}
	return s, nil
}

// exists asks the API server whether there is a Node of that name.
func (c *Controller) exists(ctx context.Context, node string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	_, err := c.o.Client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("get node %s: %w", node, err)
	}
	return true, nil
}

// reap deletes the identity of an agent whose Node went without the finalizer, unless a machine joined with the name since.
func (c *Controller) reap(ctx context.Context, k key) error {
	delete(c.said, k.name)
	if there, err := c.exists(ctx, k.name); err != nil || there {
		return err
	}
	s, err := c.identity(ctx, k.name)
	if err != nil || s == nil {
		return err
	}
	// If the versions cannot be compared, sweep decides by age.
	if order, err := resourceversion.CompareResourceVersion(s.ResourceVersion, k.gone); err != nil || order > 0 {
		return nil
	}
	switch string(s.Data[roleKey]) {
	case roleAgent:
		return c.forget(ctx, s)
	case roleServer:
		c.o.Log.Warn("the Node of a server went without its finalizer: its store's member may be left; "+
			"see cairnctl store status", "node", k.name)
	}
	return nil
}

// sweepAlways calls sweep every few minutes until ctx ends.
func (c *Controller) sweepAlways(ctx context.Context) {
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	for {
		if err := c.sweep(ctx); err != nil && ctx.Err() == nil {
			c.o.Log.Error("identities of former nodes not deleted", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// sweep deletes the identities of agents that have had no Node for long: the controller may have missed that the Node was deleted. It
// only reports a server without a Node, as its member may still serve the store. Witnesses never have a Node.
func (c *Controller) sweep(ctx context.Context) error {
	identities, err := c.secrets.List(labels.Everything())
	if err != nil {
		return err
	}
	slices.SortFunc(identities, func(a, b *corev1.Secret) int { return strings.Compare(a.Name, b.Name) })
	for _, s := range identities {
		name, role := nodeOf(s), string(s.Data[roleKey])
		old := c.o.Now().Sub(joined(s)) > sweepAge
		_, err := c.nodes.Get(name)
		inUse := err == nil || name == c.o.Node
		getsNode := role == roleAgent || role == roleServer
		if inUse || !old || !getsNode {
			continue
		}
		there, err := c.exists(ctx, name)
		switch {
		case err != nil:
			return err
		case there:
		case role == roleServer:
			c.o.Log.Warn("a server has no Node; if it does not come back, remove its member from the store and "+
				"delete its Secret", "node", name, "secret", s.Namespace+"/"+s.Name)
		default:
			if err := c.forget(ctx, s); err != nil {
				return err
			}
		}
	}
	return nil
}
