package diagnosis

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/problem"
)

// readyTime is how long a workload may be without a ready pod while no cause is known.
const readyTime = 2 * time.Minute

// ofWorkloads judges each workload by whether its pods serve. The causes that its pods show come before that.
func (v view) ofWorkloads() (all problem.List) {
	for _, w := range v.workloads() {
		serving := 0
		for _, pod := range w.pods {
			if v.serves(pod) {
				serving++
			}
		}
		causes := v.causes(w, func(pod *corev1.Pod) (problem.Problem, bool) {
			if serving < w.wanted {
				if p, found := v.whyLost(w, pod, serving); found {
					return p, true
				}
			}
			return v.whyStuck(pod)
		})
		all = append(all, causes...)
		if saidByPod := w.kind == "Pod" && len(causes) > 0; serving < w.wanted && !saidByPod {
			all = append(all, v.shortage(w, serving, len(causes) > 0))
		}
	}
	return all
}

// ofOwnPods is for an agent, which does not know whether other pods serve in the place of its own.
func (v view) ofOwnPods() (all problem.List) {
	for _, w := range v.workloads() {
		all = append(all, v.causes(w, v.whyStuck)...)
	}
	return all
}

// causes returns the problems of a workload's pods, one for all pods with the same code.
func (v view) causes(w *workload, of func(*corev1.Pod) (problem.Problem, bool)) (all problem.List) {
	more := map[problem.Code]int{}
	for _, pod := range w.pods {
		switch p, found := of(pod); {
		case !found:
		case all.Has(p.Code):
			more[p.Code]++
		default:
			all = append(all, p)
		}
	}
	for i, p := range all {
		if n := more[p.Code]; n > 0 {
			all[i].Object += fmt.Sprintf(" and %d more", n)
		}
	}
	return all
}

func (v view) serves(pod *corev1.Pod) bool {
	return isCalledReady(pod) && !v.isOnDeadNode(pod) && !v.endedUnseen(pod)
}

func isCalledReady(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && !hasEnded(pod) && condition(pod, corev1.PodReady).Status == corev1.ConditionTrue
}

// endedUnseen reports whether the API calls a pod of this machine ready, and none of its containers runs.
func (v view) endedUnseen(pod *corev1.Pod) bool {
	if v.running == nil || pod.Spec.NodeName != v.own || pod.Spec.RestartPolicy != corev1.RestartPolicyAlways {
		return false
	}
	return isCalledReady(pod) && !v.running[pod.Namespace+"/"+pod.Name]
}

// whyStuck says why a pod does not run. The state of a pod on a dead node is old, and says nothing.
func (v view) whyStuck(pod *corev1.Pod) (problem.Problem, bool) {
	if v.isOnDeadNode(pod) {
		return problem.Problem{}, false
	}
	if v.endedUnseen(pod) {
		return problem.PodNotRunning.New(podName(pod), "the API shows it as ready, but none of its containers runs"), true
	}
	if p, waits := v.claims.blocks(pod, v.now); waits {
		return p, true
	}
	return Pod(pod, v.warnings[pod.UID].Message, v.now)
}

// whyLost says how a workload that lacks pods has lost one. While others serve, a dead node is not its problem.
func (v view) whyLost(w *workload, pod *corev1.Pod, serving int) (problem.Problem, bool) {
	node := pod.Spec.NodeName
	stranded, isStranded := v.stranded(pod)
	switch {
	case hasEnded(pod):
		return rejection(pod), isRejected(pod) && (v.now.Sub(lastChange(pod)) < startTime || !slices.ContainsFunc(w.pods, isLive))
	case serving == 0 && isStranded:
		return stranded, true
	case serving > 0 || node == v.own || !v.isOnDeadNode(pod):
		return problem.Problem{}, false
	}
	if v.nodes[node] == nil {
		return problem.PodOnDeadNode.New(podName(pod), "its node %s does not exist", node).
			WithRemedy("Kubernetes deletes the pod in a minute. If its spec has a nodeName, correct that."), true
	}
	return problem.PodOnDeadNode.New(podName(pod), "its node %s is not Ready", node).
		WithRemedy("Switch %[1]s on. If it is gone for good, run `kubectl delete node %[1]s`.", node).
		From(readiness(v.nodes[node]).LastTransitionTime.Time), true
}

func isLive(pod *corev1.Pod) bool { return !hasEnded(pod) }

// reason matches the reasons that the kubelet gives, such as Evicted or OutOfnvidia.com/gpu.
var reason = regexp.MustCompile(`^[A-Z][\w./-]{0,99}$`)

// isRejected reports whether the kubelet has refused or evicted a pod, and not because its machine went down.
func isRejected(pod *corev1.Pod) bool {
	why := pod.Status.Reason
	return pod.Status.Phase == corev1.PodFailed && reason.MatchString(why) && why != "Terminated" && why != "NodeShutdown"
}

func rejection(pod *corev1.Pod) problem.Problem {
	text, remedy := "has rejected it: "+pod.Status.Reason, Describe("pod", pod.Namespace, pod.Name)
	switch pod.Status.Reason {
	case "Evicted":
		text = "has evicted it"
	case "SysctlForbidden":
		remedy = "Remove the sysctl from its securityContext, or allow it: see `cairnctl help pods`."
	}
	if len(pod.OwnerReferences) == 0 {
		remedy += " Then delete the pod and create it again."
	}
	return problem.PodRejected.New(podName(pod), "the node %s %s", pod.Spec.NodeName, text).WithRemedy("%s", remedy).From(lastChange(pod))
}

// lastChange returns when a pod was made, or one of its conditions last changed.
func lastChange(pod *corev1.Pod) time.Time {
	times := []time.Time{pod.CreationTimestamp.Time}
	for _, c := range pod.Status.Conditions {
		times = append(times, c.LastTransitionTime.Time)
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// shortage returns the problem of a workload with too few pods that serve. Without any, it is down as soon as a cause is known, or once it
// has had the time to start.
func (v view) shortage(w *workload, serving int, hasCause bool) problem.Problem {
	since, patience := w.changed, readyTime
	for _, pod := range w.pods {
		if changed := lastChange(pod); changed.After(since) && !hasCause { // with a cause, there may be a new pod every second
			since = changed
		}
		if pod.Status.Phase == corev1.PodPending {
			patience = startTime // it may pull its image
		}
	}
	code := problem.WorkloadDegraded
	if serving == 0 && (hasCause || v.now.Sub(since) > patience) {
		code = problem.WorkloadDown
	}
	p := code.New(w.String(), "%d of %d pods are ready", serving, w.wanted)
	if w.kind == "Pod" {
		p.Text = "it is not ready"
	}
	for _, pod := range w.pods {
		if stranded, found := v.stranded(pod); found && w.kind == "StatefulSet" { // an operator has its own way to replace a pod
			return p.WithRemedy("%s", stranded.Remedy).From(since)
		}
	}
	return p.WithRemedy("%s", Describe(strings.ToLower(w.kind), w.namespace, w.name)).From(since)
}
