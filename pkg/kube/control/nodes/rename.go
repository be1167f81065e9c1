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

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
	"github.com/cairn-os/cairn/pkg/kube/recreate"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// silence is how long the controller waits for a heartbeat under a former name. A kubelet sends one every 10 s.
	silence = 20 * time.Second
	// renameLimit bounds one attempt to move everything to the new Node.
	renameLimit = 5 * time.Minute
)

// followRename moves what belongs to the former names of a Node's machine to that Node, and deletes the old Nodes. Only servers write the
// record that has these names. Each step may be repeated, and the former name leaves the record last.
func (c *Controller) followRename(ctx context.Context, node *corev1.Node) error {
	secret, _ := c.secrets.Get(identityPrefix + node.Name) // nil if there is none
	record, err := join.ReadNode(secret)
	if err != nil {
		return err
	}
	if record == nil || len(record.Former) == 0 {
		delete(c.listening, node.Name)
		return nil
	}
	if c.listening[node.Name].IsZero() {
		c.listening[node.Name] = c.o.Now()
	}
	mayLive := func(former join.FormerName) bool { return !slices.Contains(c.o.Predecessors, former.Identity) } // the promotion has checked those
	if slices.ContainsFunc(record.Former, mayLive) && c.o.Now().Sub(c.listening[node.Name]) < silence {
		return errAgain
	}
	ctx, cancel := context.WithTimeout(ctx, renameLimit)
	defer cancel()
	for _, former := range record.Former {
		if err := c.succeed(ctx, node, former); err != nil {
			return err
		}
		if err := join.ClearFormer(ctx, c.o.Client, node.Name, former.Name); err != nil {
			return err
		}
	}
	return nil
}

// usedByAnother returns why a former name belongs to another machine now, or "". holder is the name's record, nil if it has none.
func usedByAnother(former join.FormerName, holder *join.NodeRecord, heartbeat time.Time) string {
	switch {
	case holder != nil && holder.Identity != former.Identity:
		return "another machine has joined with that name"
	case !heartbeat.IsZero() && !heartbeat.Equal(former.Heartbeat):
		return "a machine still runs with that name, maybe from a copy of the same disk"
	}
	return ""
}

// succeed makes node the successor of the Node with the former name. It returns nil when nothing is left to do.
func (c *Controller) succeed(ctx context.Context, node *corev1.Node, former join.FormerName) error {
	identity, err := c.identity(ctx, former.Name)
	if err != nil {
		return err
	}
	holder, err := join.ReadNode(identity)
	if err != nil {
		return err
	}
	heartbeat, err := join.Heartbeat(ctx, c.o.Client, former.Name)
	if err != nil {
		return err
	}
	if why := usedByAnother(former, holder, heartbeat); why != "" {
		c.tell(ctx, node, corev1.EventTypeWarning, "NotRenamed", fmt.Sprintf("the Node %s and its volumes stay: %s", former.Name, why))
		return nil
	}
	old, err := c.o.Client.CoreV1().Nodes().Get(ctx, former.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
	case err != nil:
		return err
	case old.DeletionTimestamp.IsZero():
		return c.replaceNode(ctx, node, old, former.Identity)
	default:
		return errLater // see remove
	}
	if err := c.moveContents(ctx, node, former.Name); err != nil { // pods may have been scheduled there until the Node went
		return err
	}
	if identity != nil {
		if err := c.forget(ctx, identity); err != nil {
			return err
		}
	}
	c.tell(ctx, node, corev1.EventTypeNormal, "Renamed", fmt.Sprintf("this machine was called %s: its volumes and pods have moved here", former.Name))
	return nil
}

// replaceNode gives node what old has, and deletes old, which had that identity. It returns errAgain then.
func (c *Controller) replaceNode(ctx context.Context, node, old *corev1.Node, identity string) error {
	if slices.Contains(c.o.Predecessors, identity) {
		old.Spec.Taints = nil // they would drive away the pods that node ran as an agent
	}
	if err := c.awaitStoreName(ctx, old.Name); err != nil {
		return err
	}
	if err := c.inheritSettings(ctx, node.Name, old); err != nil {
		return err
	}
	if err := c.moveContents(ctx, node, old.Name); err != nil {
		return err
	}
	err := c.o.Client.CoreV1().Nodes().Delete(ctx, old.Name, *metav1.NewPreconditionDeleteOptions(string(old.UID)))
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete node %s: %w", old.Name, err)
	}
	return errAgain
}

// awaitStoreName returns an error while the store knows a running server by its former name. Deleting that Node would remove the
// server from the store.
func (c *Controller) awaitStoreName(ctx context.Context, former string) error {
	if c.o.Store == nil || c.role(former) != roleServer {
		return nil
	}
	status, err := c.o.Store.Status(ctx)
	if err != nil {
		return err
	}
	if !status.Quorum || slices.ContainsFunc(status.Members, func(m storeapi.Member) bool { return m.Name == former && m.Online }) {
		return fmt.Errorf("the store has not confirmed the new name of %s yet", former)
	}
	return nil
}

// inheritSettings copies the labels and taints that an administrator gave the old Node. Pods may select their node by them.
func (c *Controller) inheritSettings(ctx context.Context, name string, old *corev1.Node) error {
	node, err := c.o.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	configured, _ := ownedBy(old) // the configuration decides about these
	for key, value := range old.Labels {
		_, has := node.Labels[key]
		ofOldNode := key == sealLabel || key == corev1.LabelHostname
		if !has && !ofOldNode && !slices.Contains(configured.labels, key) {
			metav1.SetMetaDataLabel(&node.ObjectMeta, key, value)
		}
	}
	for _, t := range old.Spec.Taints {
		has := slices.ContainsFunc(node.Spec.Taints, func(have corev1.Taint) bool { return have.MatchTaint(&t) })
		ofOldNode := strings.HasPrefix(t.Key, "node.kubernetes.io/") || t.Key == awaitsCloud // such as unreachable
		if !has && !ofOldNode && !slices.Contains(configured.taints, declared.Name(t)) {
			node.Spec.Taints = append(node.Spec.Taints, t)
		}
	}
	_, err = c.o.Client.CoreV1().Nodes().Update(ctx, node, metav1.UpdateOptions{})
	return err
}

// moveContents moves the volumes and pods of a former name to node.
func (c *Controller) moveContents(ctx context.Context, node *corev1.Node, former string) error {
	if err := storage.MoveAll(ctx, c.o.Client, former, node.Name); err != nil {
		return err
	}
	pods, err := c.o.Client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + former})
	if err != nil {
		return fmt.Errorf("list the pods of %s: %w", former, err)
	}
	for _, pod := range pods.Items {
		err := recreate.MovePod(ctx, c.o.Client, &pod, node.Name)
		if apierrors.IsForbidden(err) || apierrors.IsInvalid(err) {
			c.tell(ctx, node, corev1.EventTypeWarning, "PodNotMoved", fmt.Sprintf("create the pod %s/%s again: %s", pod.Namespace, pod.Name, oneLine(err)))
		} else if err != nil {
			return err
		}
	}
	return nil
}
