package node

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// dropFutureContainers removes the ended containers that are younger than the clock says. Without a battery and a time server, a board's
// clock is up to an hour behind after a power cut. The kubelet would take such a container for the newest of its pod, and so never see
// that its successor runs.
func dropFutureContainers(ctx context.Context, endpoint string) error {
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return removeEndedAfter(ctx, cri.NewRuntimeServiceClient(conn), time.Now())
}

func removeEndedAfter(ctx context.Context, runtime cri.RuntimeServiceClient, now time.Time) error {
	all, err := runtime.ListContainers(ctx, &cri.ListContainersRequest{})
	for _, c := range all.GetContainers() {
		if c.State == cri.ContainerState_CONTAINER_EXITED && c.CreatedAt > now.UnixNano() {
			_, failed := runtime.RemoveContainer(ctx, &cri.RemoveContainerRequest{ContainerId: c.Id})
			err = errors.Join(err, failed)
		}
	}
	return err
}
