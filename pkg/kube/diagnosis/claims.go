package diagnosis

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/volume"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/problem"
)

// unboundClaims has the newest warning of each claim that is not bound. A pod that waits for such a claim says nothing of the cause,
// and for ten minutes nothing at all.
type unboundClaims map[types.NamespacedName]string

func findUnbound(claims []corev1.PersistentVolumeClaim, warnings map[types.UID]corev1.Event) unboundClaims {
	found := unboundClaims{}
	for _, c := range claims {
		warning, warned := warnings[c.UID]
		if !warned || c.Status.Phase != corev1.ClaimPending {
			continue
		}
		why := warning.Message
		if !isOurs(c) {
			why = problem.Cause(why)
		}
		found[types.NamespacedName{Namespace: c.Namespace, Name: c.Name}] = why
	}
	return found
}

// isOurs reports whether Cairn makes the volume of a claim. Other provisioners may quote their credentials.
func isOurs(c corev1.PersistentVolumeClaim) bool {
	return c.Annotations[volume.AnnStorageProvisioner] == volumes.Provisioner
}

// blocks says which claim keeps a pod from getting a node, or returns false.
func (u unboundClaims) blocks(pod *corev1.Pod, now time.Time) (problem.Problem, bool) {
	if pod.Spec.NodeName != "" || now.Sub(pod.CreationTimestamp.Time) < settleTime {
		return problem.Problem{}, false
	}
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		name := v.PersistentVolumeClaim.ClaimName
		if why, found := u[types.NamespacedName{Namespace: pod.Namespace, Name: name}]; found {
			text := strings.TrimSuffix(fmt.Sprintf("its claim %s gets no volume: %s", name, why), ": ")
			return problem.ClaimUnbound.New(podName(pod), "%s", text).WithRemedy("%s", Describe("pvc", pod.Namespace, name)).From(pod.CreationTimestamp.Time), true
		}
	}
	return problem.Problem{}, false
}

// stranded returns the problem of a pod whose volume is on another machine that is off or gone, or false. The pod may be there too, or
// wait for a node.
func (v view) stranded(pod *corev1.Pod) (problem.Problem, bool) {
	var lost volumes.Volume
	for _, one := range v.volumes {
		isLost := one.Node != v.own && !isReady(v.nodes[one.Node])
		if isLost && storage.Uses(pod, one) && !lost.Backup {
			lost = one
		}
	}
	if lost.Node == "" || hasEnded(pod) {
		return problem.Problem{}, false
	}
	node, state, remedy := v.nodes[lost.Node], "is not Ready", "Switch %s on. If it is gone for good, %s."
	if node == nil {
		state, remedy = "does not exist any more", "Let %s join again. If it is gone for good, %s."
	}
	p := problem.PodOnDeadNode.New(podName(pod), "its volume %s is on the node %s, which %s", lost.ClaimName(), lost.Node, state)
	return p.WithRemedy(remedy, lost.Node, lost.RecoverAdvice(lost.Node)).From(readiness(node).LastTransitionTime.Time), true
}
