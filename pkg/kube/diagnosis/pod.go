package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// settleTime is how long a new pod may wait for its volume or its network, though an Event complains.
	settleTime = 30 * time.Second
	// startTime is how long a pod may take to start while nothing complains.
	startTime = 5 * time.Minute
	// shortRun is how long a container that keeps failing must run to count as recovered.
	shortRun = 30 * time.Second
)

// Pod says why a pod cannot start, or returns false if it runs, has ended or is on its way. warning is the message of its newest
// Warning Event, or "".
func Pod(pod *corev1.Pod, warning string, now time.Time) (problem.Problem, bool) {
	if hasEnded(pod) && !neverStarted(pod) || pod.DeletionTimestamp != nil {
		return problem.Problem{}, false
	}
	why := whyNotCreated(pod, warning, now)
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if found := whyNotRunning(pod, c, now); found.code != "" {
			why = found
			break
		}
	}
	p := why.code.New(podName(pod), "%s", why.text).WithRemedy("%s", cmp.Or(why.remedy, Describe("pod", pod.Namespace, pod.Name)))
	if why.code != problem.PodCrashing { // each crash changes the pod, and nobody knows when the first one was
		p = p.From(lastChange(pod))
	}
	return p, why.code != ""
}

// obstacle keeps a pod from running. The zero value is none.
type obstacle struct {
	code         problem.Code
	text, remedy string // without a remedy, the owner looks at the pod
}

func podName(pod *corev1.Pod) string { return "Pod " + pod.Namespace + "/" + pod.Name }

func hasEnded(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// neverStarted reports whether the runtime could not start a container of a pod that no controller replaces.
func neverStarted(pod *corev1.Pod) bool {
	return metav1.GetControllerOf(pod) == nil && slices.ContainsFunc(pod.Status.ContainerStatuses, isStartError)
}

func isStartError(c corev1.ContainerStatus) bool {
	return c.State.Terminated != nil && c.State.Terminated.Reason == "StartError"
}

// whyNotCreated covers the pods whose containers say nothing.
func whyNotCreated(pod *corev1.Pod, warning string, now time.Time) obstacle {
	scheduled := condition(pod, corev1.PodScheduled)
	age := now.Sub(scheduled.LastTransitionTime.Time)
	switch {
	case scheduled.Reason == corev1.PodReasonUnschedulable && age > settleTime:
		why, _, _ := strings.Cut(scheduled.Message, " preemption: ") // the scheduler counts nodes, and names resources and claims
		return obstacle{code: problem.PodUnschedulable, text: "no node can run it: " + why}
	case scheduled.Status != corev1.ConditionTrue:
	case awaitsSandbox(pod) && warning != "" && age > settleTime:
		return obstacle{code: problem.PodCannotStart, text: problem.WithCause("it gets no volume or no network", warning)}
	case pod.Status.Phase == corev1.PodPending && age > startTime:
		return obstacle{code: problem.PodCannotStart, text: "it has not started in " + status.InSeconds(age).Rough()}
	}
	return obstacle{}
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

// whyNotRunning finds nothing for a container that keeps running, or that the kubelet has not tried yet. The reasons are the kubelet's.
func whyNotRunning(pod *corev1.Pod, c corev1.ContainerStatus, now time.Time) obstacle {
	crashing := func(last *corev1.ContainerStateTerminated) obstacle {
		return obstacle{problem.PodCrashing, crashes(c.Name, last), fmt.Sprintf("See `kubectl -n %s logs %s -c %s`.", pod.Namespace, pod.Name, c.Name)}
	}
	cannotStart := func(message string) obstacle {
		return obstacle{code: problem.PodCannotStart, text: problem.WithCause("the container "+c.Name+" cannot start", message)}
	}
	// Between two pauses a container that keeps failing runs for a moment, and is terminated for another.
	switch {
	case runsBetweenCrashes(c, now) && endedTooSoon(pod, c, c.LastTerminationState.Terminated):
		return crashing(c.LastTerminationState.Terminated)
	case c.RestartCount > 0 && endedTooSoon(pod, c, c.State.Terminated):
		return crashing(c.State.Terminated)
	case isStartError(c):
		return cannotStart(c.State.Terminated.Message)
	case c.State.Waiting == nil:
		return obstacle{}
	}
	switch c.State.Waiting.Reason {
	case "", "ContainerCreating", "PodInitializing", "ContainerStatusUnknown":
		return obstacle{}
	case "CrashLoopBackOff":
		return crashing(c.LastTerminationState.Terminated)
	case "ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName":
		return missingImage(pod, c)
	}
	return cannotStart(c.State.Waiting.Message)
}

// endedTooSoon reports whether a run of a container ended with an error of its own. One that is to run always must not keep ending without
// an error either. The reason "Unknown" is what a reboot leaves.
func endedTooSoon(pod *corev1.Pod, c corev1.ContainerStatus, run *corev1.ContainerStateTerminated) bool {
	if run == nil || run.Reason == "Unknown" {
		return false
	}
	isInit := slices.ContainsFunc(pod.Spec.InitContainers, func(spec corev1.Container) bool { return spec.Name == c.Name })
	runsAlways := pod.Spec.RestartPolicy == corev1.RestartPolicyAlways && !isInit
	short := run.FinishedAt.Sub(run.StartedAt.Time) < shortRun
	return run.ExitCode != 0 || runsAlways && short && c.RestartCount > 1
}

// runsBetweenCrashes reports whether a container has just been restarted, not for the first time, after a short run.
func runsBetweenCrashes(c corev1.ContainerStatus, now time.Time) bool {
	last := c.LastTerminationState.Terminated
	if c.State.Running == nil || c.RestartCount < 2 || last == nil {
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
	case last.Reason == "StartError": // other messages are the container's own output
		return problem.WithCause(text, last.Message)
	}
	return fmt.Sprintf("%s, with exit code %d", text, last.ExitCode)
}

func missingImage(pod *corev1.Pod, c corev1.ContainerStatus) obstacle {
	text := fmt.Sprintf("the node %s lacks the image %s", pod.Spec.NodeName, c.Image)
	if cause := problem.Cause(c.State.Waiting.Message); cause != "" {
		text += " and cannot pull it: " + cause
	}
	advice := fmt.Sprintf("Check its name and the registry, or copy an archive of the image to %s on %s", partition.DataImages, pod.Spec.NodeName)
	alwaysPulls := slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(spec corev1.Container) bool {
		return spec.Name == c.Name && spec.ImagePullPolicy == corev1.PullAlways
	})
	if alwaysPulls {
		advice += " and set imagePullPolicy: IfNotPresent"
	}
	return obstacle{problem.ImageMissing, text, advice + "."}
}
