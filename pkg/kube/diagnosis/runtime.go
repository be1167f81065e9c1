package diagnosis

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubelettypes "k8s.io/kubelet/pkg/types"

	"github.com/cairn-os/cairn/pkg/layout"
)

const runtimeTimeout = 2 * time.Second

// runningPods returns the pods, as NAMESPACE/NAME, that have a running container on this machine. The API may not know that: while the store refuses writes,
// it shows an evicted pod as Running. It returns nil if containerd does not answer, which is a problem of its own.
func runningPods(ctx context.Context) map[string]bool {
	conn, err := grpc.NewClient("unix://"+layout.ContainerdSocket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	running := &runtimeapi.ContainerFilter{State: &runtimeapi.ContainerStateValue{State: runtimeapi.ContainerState_CONTAINER_RUNNING}}
	list, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: running})
	if err != nil {
		return nil
	}
	pods := map[string]bool{}
	for _, c := range list.Containers {
		pods[c.Labels[kubelettypes.KubernetesPodNamespaceLabel]+"/"+c.Labels[kubelettypes.KubernetesPodNameLabel]] = true
	}
	return pods
}
