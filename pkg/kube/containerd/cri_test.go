package containerd

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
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

// create passes a container through wrap to a runtime.
func create(t *testing.T, wrap func(grpc.MethodHandler) grpc.MethodHandler, config *runtimeapi.ContainerConfig) (runtime *creator, err error) {
	runtime = &creator{}
	wrapCRI("CreateContainer", func(upstream grpc.MethodHandler) grpc.MethodHandler {
		_, err = wrap(upstream)(runtime, t.Context(), decoded(&runtimeapi.CreateContainerRequest{Config: config}), nil)
		return upstream
	})
	return runtime, err
}

func TestMaskCommandLine(t *testing.T) {
	runtime, err := create(t, maskCommandLine, &runtimeapi.ContainerConfig{Linux: &runtimeapi.LinuxContainerConfig{
		SecurityContext: &runtimeapi.LinuxContainerSecurityContext{MaskedPaths: []string{"/proc/kcore"}},
	}})
	if want := []string{"/proc/kcore", "/proc/cmdline"}; err != nil || !slices.Equal(runtime.masked, want) {
		t.Errorf("the runtime is to mask %q, %v; want %q", runtime.masked, err, want)
	}
}

func TestRefuseNUL(t *testing.T) {
	for want, config := range map[string]*runtimeapi.ContainerConfig{
		"": {Envs: []*runtimeapi.KeyValue{{Key: "PIN", Value: []byte("12\n34")}}, Args: []string{"sell"}},
		"the variable PIN has a NUL byte: mount binary data as a file": {Envs: []*runtimeapi.KeyValue{{Key: "PIN", Value: []byte("12\x0034")}}},
		"the command has a NUL byte":                                   {Args: []string{"--pin", "12\x0034"}},
	} {
		if _, err := create(t, refuseNUL, config); status.Convert(err).Message() != want {
			t.Errorf("CreateContainer(%v) = %v; want %q", config, err, want)
		}
	}
}
