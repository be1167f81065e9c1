package node

import (
	"context"
	"time"

	"github.com/spf13/pflag"
	kubeletconfig "k8s.io/kubernetes/pkg/kubelet/apis/config"

	"github.com/cairn-os/cairn/pkg/kube/node/logind"
	"github.com/cairn-os/cairn/pkg/layout"
)

// shutdownPeriod is how long pods may take to end when the machine goes down. The last fifth is for critical pods.
const shutdownPeriod = 100 * time.Second

// addShutdownFlag lets the owner change that period. The kubelet has no argument for it.
func addShutdownFlag(fs *pflag.FlagSet, c *kubeletconfig.KubeletConfiguration) {
	fs.DurationVar(&c.ShutdownGracePeriod.Duration, "shutdown-grace-period", c.ShutdownGracePeriod.Duration, "")
}

// endPodsAtShutdown lets the kubelet end the pods in order before the machine goes down. Call it before the kubelet starts.
func (n *node) endPodsAtShutdown(ctx context.Context, c *kubeletconfig.KubeletConfiguration) error {
	c.ShutdownGracePeriodCriticalPods.Duration = c.ShutdownGracePeriod.Duration / 5
	s, err := logind.Listen(layout.LogindSocket, c.ShutdownGracePeriod.Duration, n.log)
	if err != nil {
		return err
	}
	s.BeforeShutdown = n.offline.Freeze
	go s.Serve(ctx)
	return nil
}
