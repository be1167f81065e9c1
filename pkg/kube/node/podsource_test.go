package node

import (
	"testing"

	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubelet/config"
)

// TestPodSourceDelay fails if a release of Kubernetes logs other words, or logs them later.
func TestPodSourceDelay(t *testing.T) {
	delayed := false
	klog.SetLogFilter(podSourceDelay(func() { delayed = true }))
	defer klog.SetLogFilter(nil)
	looked := make(chan bool)
	config.NewSourceApiserver(klog.Background(), fake.NewClientset(), "till", func() bool {
		looked <- delayed
		select {} // nothing else of the kubelet is to run
	}, nil)
	if !<-looked {
		t.Error("the kubelet looks for its Node without the delay")
	}
}
