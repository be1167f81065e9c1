package node

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// The kubelet asks for its pods only when it has its Node. It looks a millisecond after it has asked for that, and then once a second.
// So every start would lose a second, which is a quarter of the time from power-on to a pod's first answer. It has no setting for that.
// But it logs podSourceMessage just before the first look, and a filter of klog can hold it there until the Node has arrived.
const podSourceMessage = "Waiting for node sync before watching apiserver pods"

// podSourceDelay is a klog.LogFilter that changes nothing, and calls itself before podSourceMessage is logged.
type podSourceDelay func()

func (podSourceDelay) Filter(args []any) []any { return args }

func (podSourceDelay) FilterF(format string, args []any) (string, []any) { return format, args }

func (delay podSourceDelay) FilterS(message string, values []any) (string, []any) {
	if message == podSourceMessage {
		delay()
	}
	return message, values
}

// awaitKubeletsNode returns when the kubelet has probably got its Node: after twice the time that the same request takes, and a margin.
// If that is too soon, the kubelet only waits for its next look.
func (n *node) awaitKubeletsNode(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	begin := time.Now()
	_, _ = n.network.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{}) // only its time counts
	_ = retry.Pause(ctx, time.Since(begin)+25*time.Millisecond)
}
