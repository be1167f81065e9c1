package nodes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cairn-os/cairn/pkg/kube/node/declared"
)

// reconcile does what a Node needs, or the next step of it.
func (c *Controller) reconcile(ctx context.Context, k key) error {
	if k.gone != "" {
		return c.reap(ctx, k)
	}
	node, err := c.nodes.Get(k.name)
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return err
	case !node.DeletionTimestamp.IsZero():
		return c.remove(ctx, node)
	}
	if err := c.apply(ctx, node); err != nil {
		return err
	}
	return c.followRename(ctx, node)
}

// apply sets the labels and taints that the machine declared.
func (c *Controller) apply(ctx context.Context, node *corev1.Node) error {
	role := c.role(node.Name)
	w := want{server: role == roleServer, member: role != ""}
	if text, ok := node.Annotations[declared.Annotation]; ok {
		d, err := declared.Parse(text)
		if err != nil {
			c.tell(ctx, node, corev1.EventTypeWarning, "InvalidDeclaration",
				"labels and taints stay as they are: annotation "+declared.Annotation+": "+oneLine(err))
		} else {
			w.declared = &d
		}
	}
	if w.declared != nil && !w.server {
		allowed, refused := withoutRestricted(*w.declared)
		w.declared = &allowed
		if len(refused) > 0 {
			c.tell(ctx, node, corev1.EventTypeWarning, "RestrictedLabel", "only servers may declare these labels, so they "+
				"are left out: "+strings.Join(refused, ", ")+". Set them with kubectl label")
		}
	}
	if d := w.declared; d != nil && len(d.Addresses) > 0 && !slices.Equal(d.Addresses, node.Status.Addresses) {
		patch, err := json.Marshal(map[string]any{"status": map[string]any{"addresses": d.Addresses}})
		if err != nil {
			return err
		}
		return c.patch(ctx, node, patch, "status") // the change brings the Node here again
	}
	patch, err := nodePatch(node, w)
	if err != nil || patch == nil {
		return err
	}
	if err := c.patch(ctx, node, patch); err != nil {
		return err
	}
	c.o.Log.Info("labels and taints set as declared", "node", node.Name, "patch", string(patch))
	return nil
}

func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

func (c *Controller) patch(ctx context.Context, node *corev1.Node, patch []byte, subresource ...string) error {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	_, err := c.o.Client.CoreV1().Nodes().Patch(ctx, node.Name, types.MergePatchType, patch, metav1.PatchOptions{}, subresource...)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("patch node %s: %w", node.Name, err)
	}
	return nil
}

// remove removes the machine of a deleted Node from the cluster, as the package's comment describes.
func (c *Controller) remove(ctx context.Context, node *corev1.Node) error {
	if !slices.Contains(node.Finalizers, Finalizer) {
		return nil // reap deletes its identity later
	}
	identity, err := c.identity(ctx, node.Name)
	if err != nil {
		return err
	}
	if !isAgent(identity) {
		if err := c.mayGo(ctx, node); err != nil {
			return err
		}
	}
	// If another machine has joined with the name since, it must stay. The store removed the old member when it admitted the new
	// one.
	if identity == nil || !joined(identity).After(node.DeletionTimestamp.Time) {
		if err := c.removeMachine(ctx, node, identity); err != nil {
			return err
		}
	}
	rest := slices.DeleteFunc(slices.Clone(node.Finalizers), func(f string) bool { return f == Finalizer })
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": node.ResourceVersion, "finalizers": rest}})
	if err != nil {
		return err
	}
	if err := c.patch(ctx, node, patch); err != nil {
		return err
	}
	c.o.Log.Info("machine removed", "node", node.Name)
	return nil
}

// removeMachine removes the machine's member from the store, and then its identity from the cluster.
func (c *Controller) removeMachine(ctx context.Context, node *corev1.Node, identity *corev1.Secret) error {
	if c.o.Store != nil && !isAgent(identity) {
		if err := c.removeMember(ctx, node); err != nil {
			return err
		}
	}
	if identity == nil {
		return nil
	}
	if err := c.forget(ctx, identity); err != nil {
		return err
	}
	c.tell(ctx, node, corev1.EventTypeNormal, "IdentityDeleted", "the machine's identity is deleted: its certificates are not renewed any more")
	return nil
}

// mayGo returns nil if another server stays, and if this controller does not run on the one that is removed.
func (c *Controller) mayGo(ctx context.Context, node *corev1.Node) error {
	others, ready, err := c.otherServers(node.Name)
	switch {
	case err != nil:
		return err
	case others == 0:
		c.tell(ctx, node, corev1.EventTypeWarning, "LastServer", "the last server cannot be removed: it keeps working, and is removed once "+
			"another server has joined and has a copy of the store")
		return errLater
	case c.o.Store == nil || node.Name != c.o.Node:
		return nil
	case ready == 0:
		c.tell(ctx, node, corev1.EventTypeWarning, "WaitingForServer", "no other server is Ready that could take over from this one")
		return errLater
	}
	c.tell(ctx, node, corev1.EventTypeNormal, "LeadHandedOver", "another server takes over the controllers, and removes this one")
	return ErrHandOver
}

// otherServers counts the servers that stay, and those of them that are Ready.
func (c *Controller) otherServers(not string) (others, ready int, err error) {
	identities, err := c.secrets.List(labels.Everything())
	if err != nil {
		return 0, 0, err
	}
	for _, s := range identities {
		if string(s.Data[roleKey]) != roleServer || nodeOf(s) == not {
			continue
		}
		node, err := c.nodes.Get(nodeOf(s))
		if err != nil || !node.DeletionTimestamp.IsZero() {
			continue
		}
		others++
		for _, cond := range node.Status.Conditions { // only Ready is kept
			if cond.Status == corev1.ConditionTrue {
				ready++
			}
		}
	}
	return others, ready, nil
}

// removeMember takes the next step to remove the machine's member from the store. It returns nil once there is none.
func (c *Controller) removeMember(ctx context.Context, node *corev1.Node) error {
	ctx, cancel := context.WithTimeout(ctx, storeLimit)
	defer cancel()
	status, err := c.o.Store.Status(ctx)
	if err != nil {
		return c.wait(ctx, node, fmt.Errorf("the store does not answer: %w", err))
	}
	step, id, err := nextStep(status, node.Name)
	switch {
	case err != nil:
		return c.wait(ctx, node, err)
	case step == gone:
		return nil
	case step == handOver:
		if err := c.o.Store.Lead(ctx, 0); err != nil {
			return c.wait(ctx, node, fmt.Errorf("the store's leader stays: %w", err))
		}
		c.tell(ctx, node, corev1.EventTypeNormal, "StoreLeadHandedOver", "another server leads the store")
		return errAgain
	}
	if err := c.o.Store.Remove(ctx, id); err != nil {
		return c.wait(ctx, node, fmt.Errorf("the store keeps its member %s: %w", id, err))
	}
	c.tell(ctx, node, corev1.EventTypeNormal, "StoreMemberRemoved", fmt.Sprintf("member %s is removed from the store", id))
	return errAgain // the store may have had two members with the name
}

// wait reports why the removal has to wait.
func (c *Controller) wait(ctx context.Context, node *corev1.Node, why error) error {
	c.tell(ctx, node, corev1.EventTypeWarning, "RemovalWaits", "the server is not removed yet: "+oneLine(why))
	return errLater
}
