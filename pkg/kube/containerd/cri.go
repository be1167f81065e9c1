package containerd

import (
	"context"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

// wrapCRI replaces the handler of a method of the CRI's runtime service. A process calls it before containerd registers its services.
func wrapCRI(name string, wrap func(upstream grpc.MethodHandler) grpc.MethodHandler) {
	methods := runtimeapi.RuntimeService_ServiceDesc.Methods
	for i, method := range methods {
		if method.MethodName == name {
			methods[i].Handler = wrap(method.Handler)
		}
	}
}

// maskCommandLine makes /proc/cmdline empty in containers, but for privileged ones. It is for a machine that has configuration there,
// which may hold a token. The kubelet has no setting for its list of masked paths.
func maskCommandLine(upstream grpc.MethodHandler) grpc.MethodHandler {
	return func(server any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		return upstream(server, ctx, func(request any) error {
			err := decode(request)
			create, _ := request.(*runtimeapi.CreateContainerRequest)
			if security := create.GetConfig().GetLinux().GetSecurityContext(); security != nil {
				security.MaskedPaths = append(security.MaskedPaths, cmdline.Path)
			}
			return err
		}, interceptor)
	}
}
