package containerd

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// creator is a runtime that keeps the masked paths of the container that it is asked for.
type creator struct {
	runtimeapi.UnimplementedRuntimeServiceServer
	masked []string
}

func (c *creator) CreateContainer(_ context.Context, r *runtimeapi.CreateContainerRequest) (*runtimeapi.CreateContainerResponse, error) {
	c.masked = r.GetConfig().GetLinux().GetSecurityContext().GetMaskedPaths()
	return &runtimeapi.CreateContainerResponse{}, nil
}

func TestMaskCommandLine(t *testing.T) {
	var create grpc.MethodHandler
	wrapCRI("CreateContainer", func(upstream grpc.MethodHandler) grpc.MethodHandler {
		create = maskCommandLine(upstream)
		return upstream
	})
	var runtime creator
	_, err := create(&runtime, t.Context(), func(request any) error {
		request.(*runtimeapi.CreateContainerRequest).Config = &runtimeapi.ContainerConfig{Linux: &runtimeapi.LinuxContainerConfig{
			SecurityContext: &runtimeapi.LinuxContainerSecurityContext{MaskedPaths: []string{"/proc/kcore"}},
		}}
		return nil
	}, nil)
	if want := []string{"/proc/kcore", "/proc/cmdline"}; err != nil || !slices.Equal(runtime.masked, want) {
		t.Errorf("the runtime is to mask %q, %v; want %q", runtime.masked, err, want)
	}
}
