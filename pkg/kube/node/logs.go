package node

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"k8s.io/apimachinery/pkg/api/resource"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubernetes/pkg/kubelet/apis/config"

	"github.com/cairn-os/cairn/pkg/kube/node/logflood"
)

// limitLogs enforces the kubelet's limit of a container's log between the kubelet's own looks, until ctx ends.
func (n *node) limitLogs(ctx context.Context, c *kubeletconfig.KubeletConfiguration) error {
	size, err := resource.ParseQuantity(c.ContainerLogMaxSize)
	if err != nil {
		return fmt.Errorf("cairn.cluster.kubelet_args: container-log-max-size: %w", err)
	}
	if size.Sign() <= 0 {
		return nil // the owner wants no limit
	}
	conn, err := grpc.NewClient(c.ContainerRuntimeEndpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return fmt.Errorf("limit the logs of containers: %w", err)
	}
	guard := logflood.Guard{Runtime: cri.NewRuntimeServiceClient(conn), Dir: c.PodLogsDir, MaxSize: size.Value(), Log: n.log}
	go func() {
		defer conn.Close()
		guard.Run(ctx)
	}()
	return nil
}
