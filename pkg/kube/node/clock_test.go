package node

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// listedContainers is a runtime that only lists and removes.
type listedContainers struct {
	cri.RuntimeServiceClient
	all []*cri.Container
}

func (l *listedContainers) ListContainers(context.Context, *cri.ListContainersRequest, ...grpc.CallOption) (*cri.ListContainersResponse, error) {
	return &cri.ListContainersResponse{Containers: slices.Clone(l.all)}, nil
}

func (l *listedContainers) RemoveContainer(_ context.Context, r *cri.RemoveContainerRequest, _ ...grpc.CallOption) (*cri.RemoveContainerResponse, error) {
	l.all = slices.DeleteFunc(l.all, func(c *cri.Container) bool { return c.Id == r.ContainerId })
	return &cri.RemoveContainerResponse{}, nil
}

func TestClockBehindContainers(t *testing.T) {
	created := time.Date(2027, 1, 8, 18, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name  string
		now   time.Time
		state cri.ContainerState
		stays bool
	}{
		{"a right clock", created.Add(time.Minute), cri.ContainerState_CONTAINER_EXITED, true},
		{"an hour behind", created.Add(-time.Hour), cri.ContainerState_CONTAINER_EXITED, false},
		{"1970", time.Unix(30, 0), cri.ContainerState_CONTAINER_EXITED, false},
		{"set back while it runs", created.Add(-time.Hour), cri.ContainerState_CONTAINER_RUNNING, true},
	} {
		runtime := &listedContainers{all: []*cri.Container{{Id: "till", State: c.state, CreatedAt: created.UnixNano()}}}
		if err := removeEndedAfter(t.Context(), runtime, c.now); err != nil || (len(runtime.all) == 1) != c.stays {
			t.Errorf("%s: %v is left, error %v; want it to stay: %v", c.name, runtime.all, err, c.stays)
		}
	}
}
