package storage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/nodefit"
	"github.com/cairn-os/cairn/pkg/kube/recreate"
)

// serverLabel is on the Nodes of servers. A node cannot set it.
const serverLabel = "node-role.kubernetes.io/control-plane"

// Recoverable returns the volumes that the provisioner has made and that a claim has, sorted by their claims.
func Recoverable(all []corev1.PersistentVolume, claims []corev1.PersistentVolumeClaim) (found []volumes.Volume) {
	byName := map[string]*corev1.PersistentVolumeClaim{}
	for i, c := range claims {
		byName[c.Namespace+"/"+c.Name] = &claims[i]
	}
	for _, pv := range all {
		v := describe(&pv)
		if claim := byName[v.ClaimName()]; isLocalPath(&pv) && isBound(&pv, claim) && v.MadeByProvisioner() {
			v.Backup = !optsOut(claim)
			found = append(found, v)
		}
	}
	slices.SortFunc(found, func(a, b volumes.Volume) int { return cmp.Compare(a.ClaimName(), b.ClaimName()) })
	return found
}

// Uses reports whether a pod mounts v, unless v ends with that pod.
func Uses(pod *corev1.Pod, v volumes.Volume) bool {
	return pod.Namespace == v.Namespace && slices.ContainsFunc(pod.Spec.Volumes, func(source corev1.Volume) bool {
		return source.PersistentVolumeClaim != nil && source.PersistentVolumeClaim.ClaimName == v.Claim
	})
}

// cluster is what a recovery must know of the cluster at one moment.
type cluster struct {
	nodes   map[string]*corev1.Node
	volumes []volumes.Volume
	pods    []corev1.Pod // that have not ended
}

// readCluster first finishes the moves that were interrupted, whose volumes may be missing.
func readCluster(ctx context.Context, client kubernetes.Interface) (c cluster, err error) {
	resumeErr := recreate.Resume(ctx, client)
	core := client.CoreV1()
	nodes, nodesErr := core.Nodes().List(ctx, metav1.ListOptions{})
	all, volumesErr := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	claims, claimsErr := core.PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	pods, podsErr := core.Pods("").List(ctx, metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"})
	if err := cmp.Or(nodesErr, volumesErr, claimsErr, podsErr, resumeErr); err != nil {
		return c, err
	}
	c = cluster{nodes: map[string]*corev1.Node{}, pods: pods.Items}
	for i, n := range nodes.Items {
		c.nodes[n.Name] = &nodes.Items[i]
	}
	for _, v := range Recoverable(all.Items, claims.Items) {
		v.NodeGone = c.nodes[v.Node] == nil
		if !slices.ContainsFunc(c.pods, func(p corev1.Pod) bool { return isEphemeral(&p, v) }) {
			c.volumes = append(c.volumes, v)
		}
	}
	return c, nil
}

func isEphemeral(pod *corev1.Pod, v volumes.Volume) bool {
	return pod.Namespace == v.Namespace && usesClaim(pod, v.Claim) && !Uses(pod, v)
}

// readiness returns the status of a node's condition Ready. It is Unknown for one that is gone, or whose kubelet is silent.
func (c cluster) readiness(name string) corev1.ConditionStatus {
	if n := c.nodes[name]; n != nil {
		for _, condition := range n.Status.Conditions {
			if condition.Type == corev1.NodeReady {
				return condition.Status
			}
		}
	}
	return corev1.ConditionUnknown
}

func (c cluster) isDead(name string) bool { return c.readiness(name) == corev1.ConditionUnknown }

func (c cluster) isServer(name string) bool {
	return c.nodes[name] != nil && metav1.HasLabel(c.nodes[name].ObjectMeta, serverLabel)
}

// Losses returns what a recovery of ref brings back, and where. ref is a dead node, or a claim as NAMESPACE/CLAIM. to is the node that the
// owner has chosen, or "". own is the node of this server. It needs an administrator's rights.
func Losses(ctx context.Context, client kubernetes.Interface, ref, to, own string) ([]volumes.Loss, error) {
	c, err := readCluster(ctx, client)
	if err != nil {
		return nil, err
	}
	return c.losses(ref, to, own)
}

func (c cluster) losses(ref, to, own string) (all []volumes.Loss, err error) {
	isClaim := strings.Contains(ref, "/")
	named := slices.DeleteFunc(slices.Clone(c.volumes), func(v volumes.Volume) bool { return v.ClaimName() != ref && v.Node != ref })
	switch {
	case to != "" && c.readiness(to) != corev1.ConditionTrue:
		return nil, fmt.Errorf("%s cannot take a volume: it is not a Ready node; see `kubectl get nodes`", to)
	case isClaim && len(named) == 0:
		return nil, fmt.Errorf("there is no claim %s with a volume that local-path has made; see `kubectl get pvc -A`", ref)
	case !isClaim && len(named) == 0 && c.nodes[ref] == nil:
		return nil, fmt.Errorf("there is no node %s, and no volume is on one with that name; name a claim as NAMESPACE/CLAIM", ref)
	case !isClaim && !c.isDead(ref):
		return nil, fmt.Errorf("%s is not dead: its kubelet reports to the cluster. If it lacks the directory of a volume, name that claim", ref)
	}
	for len(named) > 0 {
		first := named[0]
		group := []volumes.Volume{first}
		l := volumes.Loss{Volumes: group, Dead: c.isDead(first.Node), OnServer: c.isServer(first.Node), To: first.Node}
		if l.Dead {
			group = c.usedWith(first)
			l.Volumes = slices.DeleteFunc(slices.Clone(group), func(v volumes.Volume) bool { return v.Node != first.Node })
			l.To, l.Obstacle = c.destination(group, to, own)
		} else if to != "" && to != first.Node {
			return nil, fmt.Errorf("%s is on %s, which is not dead: its kubelet reports to the cluster", ref, first.Node)
		}
		for _, p := range c.podsOf(l.Volumes) {
			if l.Pods++; !podutil.IsPodReady(p) {
				l.Unready = append(l.Unready, p.Namespace+"/"+p.Name)
			}
		}
		all = append(all, l)
		named = slices.DeleteFunc(named, func(v volumes.Volume) bool { return slices.Contains(l.Volumes, v) })
	}
	return all, nil
}

func (c cluster) podsOf(group []volumes.Volume) (pods []*corev1.Pod) {
	for i := range c.pods {
		if slices.ContainsFunc(group, func(v volumes.Volume) bool { return Uses(&c.pods[i], v) }) {
			pods = append(pods, &c.pods[i])
		}
	}
	return pods
}

// usedWith returns v and all volumes that pods tie to it.
func (c cluster) usedWith(v volumes.Volume) []volumes.Volume {
	group := []volumes.Volume{v}
	for i := 0; i < len(group); i++ {
		for _, pod := range c.podsOf(group[i : i+1]) {
			for _, other := range c.volumes {
				if Uses(pod, other) && !slices.Contains(group, other) {
					group = append(group, other)
				}
			}
		}
	}
	return group
}

// destination returns Loss.To and Loss.Obstacle. Only the owner chooses an agent: it may be stolen, and it sets its own labels.
func (c cluster) destination(group []volumes.Volume, to, own string) (node, obstacle string) {
	pods := c.podsOf(group)
	if i := slices.IndexFunc(group, func(v volumes.Volume) bool { return !c.isDead(v.Node) }); i >= 0 { // an interrupted recovery has moved it
		there := group[i].Node
		if to == "" && c.isServer(there) {
			to = there
		}
		if to != there {
			return "", fmt.Sprintf("a pod needs it beside %s; add --to %s, which has that", group[i].ClaimName(), there)
		}
	}
	if to != "" {
		return to, c.obstacle(to, pods)
	}
	var agents []string
	for _, name := range append([]string{own}, slices.Sorted(maps.Keys(c.nodes))...) {
		switch {
		case c.obstacle(name, pods) != "":
		case name == own || c.isServer(name):
			return name, ""
		default:
			agents = append(agents, name)
		}
	}
	if len(agents) > 0 {
		return "", fmt.Sprintf("no server can run its pods; choose an agent, as in --to %s", agents[0])
	}
	return "", fmt.Sprintf("no node can run its pods: %s. Change that, or choose a node with --to", c.obstacle(own, pods))
}

// obstacle is nodefit.Obstacle for a node that may be gone.
func (c cluster) obstacle(name string, pods []*corev1.Pod) string {
	return nodefit.Obstacle(cmp.Or(c.nodes[name], &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}), pods...)
}

// Rebind binds the volumes of l to l.To, where the recovery with that ID has unpacked their files, and starts their pods anew. It needs an
// administrator's rights.
//
// The pods go first. So if it is interrupted, Losses still finds all that is left to do.
func Rebind(ctx context.Context, client kubernetes.Interface, l volumes.Loss, id string) error {
	c, err := readCluster(ctx, client)
	if err != nil {
		return err
	}
	if err := c.checkRebind(l); err != nil {
		return err
	}
	for _, pod := range c.podsOf(l.Volumes) {
		if pod.Spec.NodeName == "" {
			continue
		}
		if err := recreate.MovePod(ctx, client, pod, l.To); err != nil {
			return err
		}
	}
	for _, v := range l.Volumes {
		if err := change(ctx, client, v.Name, func(pv *corev1.PersistentVolume) {
			pv.Spec.NodeAffinity, pv.Annotations[volumes.RecoveryAnnotation] = affinity(l.To), id
		}); err != nil {
			return err
		}
	}
	return nil
}

// checkRebind returns an error if the cluster has changed since l was found, which may have been hours ago.
func (c cluster) checkRebind(l volumes.Loss) error {
	if c.isDead(l.To) {
		return fmt.Errorf("%s is not Ready any more", l.To)
	}
	for _, v := range l.Volumes {
		unchanged := func(now volumes.Volume) bool { return now.Name == v.Name && now.Node == v.Node && now.Path == v.Path }
		switch {
		case !slices.ContainsFunc(c.volumes, unchanged):
			return fmt.Errorf("the volume of %s has been moved or deleted meanwhile", v.ClaimName())
		case v.Node != l.To && !c.isDead(v.Node):
			return fmt.Errorf("%s has come back, and keeps %s", v.Node, v.ClaimName())
		}
	}
	return nil
}
