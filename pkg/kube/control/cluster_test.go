package control

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestDescribeVerdict(t *testing.T) {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	unhealthy := corev1.NodeCondition{Type: status.UnhealthyCondition, Status: corev1.ConditionTrue, Message: "node ended."}
	recovered := corev1.NodeCondition{Type: status.UnhealthyCondition, Status: corev1.ConditionFalse, Message: "all checks pass"}
	for _, tt := range []struct {
		conditions []corev1.NodeCondition
		want       status.Verdict
	}{
		{[]corev1.NodeCondition{ready}, status.Verdict{Healthy: true}},
		{[]corev1.NodeCondition{ready, recovered}, status.Verdict{Healthy: true}},
		{[]corev1.NodeCondition{unhealthy, ready}, status.Verdict{Problem: "node ended"}},
		{[]corev1.NodeCondition{unhealthy}, status.Verdict{Problem: "node ended"}},
		{[]corev1.NodeCondition{recovered}, status.Verdict{Code: problem.NodeNotReady, Problem: "the Node is not Ready"}},
	} {
		n := &corev1.Node{Status: corev1.NodeStatus{Conditions: tt.conditions, NodeInfo: corev1.NodeSystemInfo{Architecture: "arm64"}}}
		if got := (&clusterView{now: time.Now}).describe(n); got.Verdict != tt.want || got.Architecture != "arm64" {
			t.Errorf("describe(%+v) = %+v; want arm64 and %+v", tt.conditions, got, tt.want)
		}
	}
}
