package containerd

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/kube/imagecache"
)

// wrapCRI replaces the handler of a method of the CRI. A process calls it before containerd registers its services.
func wrapCRI(name string, wrap func(upstream grpc.MethodHandler) grpc.MethodHandler) {
	for _, methods := range [][]grpc.MethodDesc{runtimeapi.RuntimeService_ServiceDesc.Methods, runtimeapi.ImageService_ServiceDesc.Methods} {
		for i, method := range methods {
			if method.MethodName == name {
				methods[i].Handler = wrap(method.Handler)
			}
		}
	}
}

// pullWith lets fallback answer a pull before containerd does.
func pullWith(fallback *imagecache.Fallback) func(grpc.MethodHandler) grpc.MethodHandler {
	return func(upstream grpc.MethodHandler) grpc.MethodHandler {
		return func(server any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			var request runtimeapi.PullImageRequest
			if err := decode(&request); err != nil {
				return nil, err
			}
			if id := fallback.Pull(ctx, server.(runtimeapi.ImageServiceServer), &request); id != "" {
				return &runtimeapi.PullImageResponse{ImageRef: id}, nil
			}
			return upstream(server, ctx, func(into any) error { proto.Merge(into.(proto.Message), &request); return nil }, interceptor)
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
