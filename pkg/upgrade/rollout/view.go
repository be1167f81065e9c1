package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// world is everything that decide knows.
type world struct {
	now      time.Time
	rollouts []*rollout // the oldest first
	nodes    []*node    // of the whole cluster, by name
	// store is nil with an external datastore. problem is why the store did not answer.
	store   *storeapi.Status
	problem string
	// storeBlocks is set when a server waits for the store.
	storeBlocks bool
}

// rollout is one Upgrade.
type rollout struct {
	*Upgrade
	target string // the version to roll out; "" while it is not known
	// unread is why the channel could not be read last time, "" if it could be, or if there is none.
	unread string
	// nextWindow is when the next window opens that a machine waits for; zero if none waits. decide sets it.
	nextWindow time.Time
}

// node is what the cluster knows of a machine.
type node struct {
	name     string
	labels   map[string]string
	server   bool
	ready    bool
	wanted   *nodeupgrade.Wanted // nil when there is no order that can be read
	state    *nodeupgrade.State  // nil when the machine tells none that can be read
	mistaken string              // why its state cannot be read
}

// controlPlaneLabel is on the Nodes of servers; no kubelet can set it.
const controlPlaneLabel = "node-role.kubernetes.io/control-plane"

// viewNodes reads the Nodes, without those that are being deleted.
func viewNodes(all []corev1.Node) []*node {
	var nodes []*node
	for i := range all {
		o := &all[i]
		if !o.DeletionTimestamp.IsZero() {
			continue
		}
		n := &node{name: o.Name, labels: o.Labels, ready: isReady(o)}
		_, n.server = o.Labels[controlPlaneLabel]
		if text, ok := o.Annotations[nodeupgrade.WantedAnnotation]; ok {
			if w, err := nodeupgrade.DecodeWanted(text); err == nil {
				n.wanted = &w
			}
		}
		if text, ok := o.Annotations[nodeupgrade.StateAnnotation]; ok {
			if s, err := nodeupgrade.DecodeState(text); err == nil {
				n.state = &s
			} else {
				n.mistaken = err.Error()
			}
		}
		nodes = append(nodes, n)
	}
	slices.SortFunc(nodes, func(a, b *node) int { return cmp.Compare(a.name, b.name) })
	return nodes
}

func isReady(o *corev1.Node) bool {
	return slices.ContainsFunc(o.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

func (n *node) role() string {
	if n.server {
		return "server"
	}
	return "agent"
}

// answered reports whether the machine's state is about its present order.
func (n *node) answered() bool {
	return n.wanted != nil && n.state != nil && n.state.Order == n.wanted.ID
}

// trouble returns why the machine does not follow its order, or "".
func (n *node) trouble() string {
	if !n.answered() {
		return ""
	}
	return n.state.Message
}

// leaving reports whether the machine goes down, is down, or is on trial, whoever ordered that.
func (n *node) leaving() bool {
	if n.state != nil && n.state.Phase.Away() {
		return true
	}
	if n.wanted == nil || n.wanted.Step != nodeupgrade.Restart {
		return false
	}
	// It may restart at any moment, until it reports a result.
	return !n.answered() || n.state.Phase == nodeupgrade.Prepared || n.state.Phase == nodeupgrade.Preparing
}

// order is the content of an order's ID. It is all that the controller needs to know about the order after a restart.
type order struct {
	upgrade string // the first part of the object's UID: an earlier object may have had the same name
	version string
	step    nodeupgrade.Step
	at      int64 // Unix time, so that no two orders are the same
}

func (o order) String() string {
	return fmt.Sprintf("%s/%s/%s/%d", o.upgrade, o.version, o.step, o.at)
}

// parseOrder reads an ID. It returns the zero order for an ID that no roll-out made.
func parseOrder(id string) order {
	part := strings.Split(id, "/")
	if len(part) != 4 {
		return order{}
	}
	at, err := strconv.ParseInt(part[3], 10, 64)
	if err != nil {
		return order{}
	}
	return order{part[0], part[1], nodeupgrade.Step(part[2]), at}
}

// uid returns how an order's ID names the Upgrade.
func (r *rollout) uid() string {
	uid, _, _ := strings.Cut(string(r.UID), "-")
	return uid
}

// selects reports whether the Upgrade is for the node.
func (r *rollout) selects(n *node) bool {
	for key, value := range r.Spec.NodeSelector {
		if have, ok := n.labels[key]; !ok || have != value {
			return false
		}
	}
	return n.labels[nodeupgrade.DisklessLabel] == ""
}

// has reports whether a machine with that version is done. A channel does not take a machine back to an older version.
func (r *rollout) has(version string) bool {
	return version == r.target || r.Spec.Channel != "" && release.Compare(version, r.target) > 0
}

// owns reports whether the node's order is this Upgrade's, and for its present version.
func (r *rollout) owns(n *node) bool {
	return n.wanted != nil && n.wanted.Version == r.target && parseOrder(n.wanted.ID).upgrade == r.uid()
}
