package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestAwaitNodeIPs(t *testing.T) {
	for _, tt := range []struct {
		name, node, address string
		reportAge           time.Duration // at the start
		starts              bool
	}{
		{"not registered", "shop-2", "192.0.2.8", 0, false},
		{"the address of the last boot", "shop-1", "192.0.2.99", time.Hour, false},
		{"the same address as before", "shop-1", "192.0.2.7", time.Hour, true},
		{"the kubelet reports another address", "shop-1", "192.0.2.99", 0, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := testNode()
			n.begin = time.Now()
			reported := metav1.NewTime(n.begin.Add(-tt.reportAge))
			n.client = fake.NewClientset(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: tt.node}, Status: corev1.NodeStatus{
				Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: tt.address}},
				// A CNI plugin such as Calico needs kube-proxy before the node can be Ready.
				Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionFalse, LastHeartbeatTime: reported}},
			}})
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			if starts := n.awaitNodeIPs(ctx) == nil; starts != tt.starts {
				t.Errorf("%s: kube-proxy starts = %t; want %t", tt.name, starts, tt.starts)
			}
		})
	}
}
