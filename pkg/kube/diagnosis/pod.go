package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/status"
)

const (
	// settleTime is how long a new pod may wait for its volume or its network, though an Event complains.
	settleTime = 30 * time.Second
	// startTime is how long a pod may take to start while nothing complains.
	startTime = 5 * time.Minute
	// shortRun is how long a container that keeps failing must run to count as recovered.
	shortRun = 30 * time.Second
)

// failingPods returns one finding for the pods of each owner, those of kube-system first: other pods may need them. warnings are the
// newest Warning Events by object, and claims says why a claim is not bound.
func failingPods(pods []corev1.Pod, warnings map[types.UID]corev1.Event, claims unboundClaims, now time.Time) []status.Finding {
	order := func(p corev1.Pod) string {
		return fmt.Sprint(p.Namespace != metav1.NamespaceSystem, " ", p.Namespace, " ", p.Name)
	}
	slices.SortFunc(pods, func(a, b corev1.Pod) int { return cmp.Compare(order(a), order(b)) })
	var all []status.Finding
	first, alike := map[types.UID]int{}, map[int]int{}
	for _, pod := range pods {
		f, fails := Pod(&pod, warnings[pod.UID].Message, now)
		if cause, waits := claims.blocks(&pod, now); waits {
			f, fails = cause, true
		}
		if !fails {
			continue
		}
		if owner := metav1.GetControllerOf(&pod); owner != nil && owner.Kind != "Node" { // a Node owns its static pods
			if i, seen := first[owner.UID]; seen {
				alike[i]++
				continue
			}
			first[owner.UID] = len(all)
		}
		all = append(all, f)
	}
	for i, n := range alike {
		all[i].Object += fmt.Sprintf(" and %d more", n)
	}
	return all
}

// Pod says why a pod cannot start, or returns false if it runs, has ended or is on its way. warning is the message of its newest
// Warning Event, or "".
func Pod(pod *corev1.Pod, warning string, now time.Time) (status.Finding, bool) {
	ended := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	if ended && !neverStarted(pod) || pod.DeletionTimestamp != nil {
		return status.Finding{}, false
	}
	text, advice := whyNotCreated(pod, warning, now)
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if why, remedy := whyNotRunning(pod, c, now); why != "" {
			text, advice = why, remedy
			break
		}
	}
	f := status.Finding{Object: "Pod " + pod.Namespace + "/" + pod.Name, Text: text, Advice: cmp.Or(advice, describe("pod", pod.Namespace, pod.Name))}
	return f, text != ""
}

// neverStarted reports whether the runtime could not start a container of a pod that no controller replaces.
func neverStarted(pod *corev1.Pod) bool {
	return metav1.GetControllerOf(pod) == nil && slices.ContainsFunc(pod.Status.ContainerStatuses, isStartError)
}

func isStartError(c corev1.ContainerStatus) bool {
	return c.State.Terminated != nil && c.State.Terminated.Reason == "StartError"
}

// whyNotCreated covers the pods whose containers say nothing.
func whyNotCreated(pod *corev1.Pod, warning string, now time.Time) (text, advice string) {
	scheduled := condition(pod, corev1.PodScheduled)
	age := now.Sub(scheduled.LastTransitionTime.Time)
	switch {
	case scheduled.Reason == corev1.PodReasonUnschedulable && age > settleTime:
		why, _, _ := strings.Cut(scheduled.Message, " preemption: ")
		return "no node can run it: " + why, ""
	case scheduled.Status != corev1.ConditionTrue:
		return "", ""
	case awaitsSandbox(pod) && warning != "" && age > settleTime:
		return "it cannot start: " + warning, ""
	case pod.Status.Phase == corev1.PodPending && age > startTime:
		return "it has not started in " + status.InSeconds(age).Rough(), ""
	}
	// An owner's pod may be a standby that is never Ready. Those of add-ons must serve.
	ready := condition(pod, corev1.PodReady)
	if since := now.Sub(ready.LastTransitionTime.Time); pod.Namespace == metav1.NamespaceSystem && ready.Status == corev1.ConditionFalse && since > startTime {
		return "it has not been Ready for " + status.InSeconds(since).Rough(), ""
	}
	return "", ""
}

// awaitsSandbox reports whether a pod waits for its volumes or its network.
func awaitsSandbox(pod *corev1.Pod) bool {
	return condition(pod, corev1.PodReadyToStartContainers).Status == corev1.ConditionFalse
}

func condition(pod *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range pod.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// whyNotRunning returns "" for a container that keeps running, or that the kubelet has not tried yet. The reasons are the kubelet's.
func whyNotRunning(pod *corev1.Pod, c corev1.ContainerStatus, now time.Time) (text, advice string) {
	logs := fmt.Sprintf("See `kubectl -n %s logs %s -c %s`.", pod.Namespace, pod.Name, c.Name)
	// Between two pauses a container that keeps failing runs for a moment, and is terminated for another.
	if runsBetweenCrashes(c, now) {
		return crashes(c.Name, c.LastTerminationState.Terminated), logs
	}
	if hasFailed(c.State.Terminated) && c.RestartCount > 0 {
		return crashes(c.Name, c.State.Terminated), logs
	}
	if isStartError(c) {
		return fmt.Sprintf("the container %s cannot start: %.300s", c.Name, c.State.Terminated.Message), ""
	}
	waiting := c.State.Waiting
	if waiting == nil {
		return "", ""
	}
	switch waiting.Reason {
	case "", "ContainerCreating", "PodInitializing", "ContainerStatusUnknown":
		return "", ""
	case "CrashLoopBackOff":
		return crashes(c.Name, c.LastTerminationState.Terminated), logs
	case "ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull":
		return missingImage(pod, c)
	}
	return fmt.Sprintf("the container %s cannot start: %s", c.Name, cmp.Or(waiting.Message, waiting.Reason)), ""
}

// hasFailed reports whether a container's run ended with an error of its own. The reason "Unknown" is what a reboot leaves.
func hasFailed(run *corev1.ContainerStateTerminated) bool {
	return run != nil && run.ExitCode != 0 && run.Reason != "Unknown"
}

// runsBetweenCrashes reports whether a container has just been restarted, not for the first time, after a short run that failed.
func runsBetweenCrashes(c corev1.ContainerStatus, now time.Time) bool {
	last := c.LastTerminationState.Terminated
	if c.State.Running == nil || c.RestartCount < 2 || !hasFailed(last) {
		return false
	}
	return last.FinishedAt.Sub(last.StartedAt.Time) < shortRun && now.Sub(c.State.Running.StartedAt.Time) < shortRun
}

func crashes(container string, last *corev1.ContainerStateTerminated) string {
	text := "the container " + container + " keeps crashing"
	switch {
	case last == nil:
		return text
	case last.Reason == "OOMKilled":
		return text + ", because it runs out of memory"
	case last.Reason == "StartError" && last.Message != "": // other messages are the container's own output, which a viewer must not read
		return fmt.Sprintf("%s: %.300s", text, last.Message)
	}
	return fmt.Sprintf("%s, with exit code %d", text, last.ExitCode)
}

func missingImage(pod *corev1.Pod, c corev1.ContainerStatus) (text, advice string) {
	text = fmt.Sprintf("the node %s lacks the image %s", pod.Spec.NodeName, c.Image)
	// The runtime's error is a chain that names the image four times. Its end is the cause.
	if parts := strings.Split(c.State.Waiting.Message, ": "); len(parts) > 1 {
		text += " and cannot pull it: " + parts[len(parts)-1]
	}
	advice = fmt.Sprintf("Check its name and the registry, or copy an archive of the image to %s on %s", partition.DataImages, pod.Spec.NodeName)
	alwaysPulls := slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(spec corev1.Container) bool {
		return spec.Name == c.Name && spec.ImagePullPolicy == corev1.PullAlways
	})
	if alwaysPulls {
		advice += " and set imagePullPolicy: IfNotPresent"
	}
	return text, advice + "."
}
