package support

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cairn-os/cairn/pkg/problem"
)

// message is the text of another program, which may quote a secret. Only its known cause enters a bundle.
type message string

// MarshalJSON writes the cause.
func (m message) MarshalJSON() ([]byte, error) { return json.Marshal(problem.Cause(string(m))) }

// plainReasons lists, by who reports them, the reasons of Kubernetes' Events that name only objects and numbers.
var plainReasons = map[string][]string{
	"kubelet": {
		"Pulling", "Pulled", "ErrImageNeverPull", "Created", "Started", "Killing", "BackOff", "Evicted", "SandboxChanged", "NetworkNotReady",
		"FailedCreatePodSandBox", "FailedKillPod", "Starting", "Rebooted", "NodeReady", "NodeNotReady", "EvictionThresholdMet", "SystemOOM",
		"ImageGCFailed", "FreeDiskSpaceFailed",
	},
	"default-scheduler":           {"Scheduled", "FailedScheduling", "Preempted"},
	"node-controller":             {"RegisteredNode", "RemovingNode", "NodeNotReady"},
	"taint-eviction-controller":   {"TaintManagerEviction"},
	"deployment-controller":       {"ScalingReplicaSet"},
	"replicaset-controller":       {"SuccessfulCreate", "SuccessfulDelete"},
	"daemonset-controller":        {"SuccessfulCreate", "SuccessfulDelete"},
	"statefulset-controller":      {"SuccessfulCreate", "SuccessfulDelete"},
	"job-controller":              {"SuccessfulCreate", "SuccessfulDelete", "Completed", "BackoffLimitExceeded", "DeadlineExceeded"},
	"persistentvolume-controller": {"WaitForFirstConsumer", "ExternalProvisioning", "FailedBinding"},
}

// probeResult matches the start of the kubelet's Event for a probe, up to the probe's output.
var probeResult = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^\w+ probe (?:failed(?:: HTTP probe failed with statuscode: \d+)?|errored|warning)`)
})

// readable returns as much of an Event's message as viewers may read. Cairn writes its own Events for them.
func readable(reporter, reason, text string) string {
	if strings.HasPrefix(reporter, "cairn") || slices.Contains(plainReasons[reporter], reason) {
		return text
	}
	if result := probeResult().FindString(text); result != "" {
		return problem.WithCause(result, text)
	}
	return problem.Cause(text)
}
