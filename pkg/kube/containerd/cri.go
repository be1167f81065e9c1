package containerd

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/kube/containerd/shims"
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
			return upstream(server, ctx, decoded(&request), interceptor)
		}
	}
}

// shareShims lets placer choose the shim of each pod.
func shareShims(placer *shims.Placer) func(grpc.MethodHandler) grpc.MethodHandler {
	return func(upstream grpc.MethodHandler) grpc.MethodHandler {
		return func(server any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (response any, err error) {
			var request runtimeapi.RunPodSandboxRequest
			if err := decode(&request); err != nil {
				return nil, err
			}
			if request.Config == nil {
				return upstream(server, ctx, decoded(&request), interceptor) // it says what is wrong
			}
			err = placer.Run(ctx, server.(shims.Sandboxes), request.Config, func() (err error) {
				response, err = upstream(server, ctx, decoded(&request), interceptor)
				return err
			})
			return response, err
		}
	}
}

// decoded returns a decoder for a handler, of a request that has been decoded.
func decoded(request proto.Message) func(any) error {
	return func(into any) error {
		proto.Merge(into.(proto.Message), request)
		return nil
	}
}

// refuseNUL refuses a container that has a NUL byte in a variable or an argument, as from a binary Secret. The kernel cannot pass that on,
// and crun would cut the value there without a word.
func refuseNUL(upstream grpc.MethodHandler) grpc.MethodHandler {
	return func(server any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		return upstream(server, ctx, func(request any) error {
			if err := decode(request); err != nil {
				return err
			}
			config := request.(*runtimeapi.CreateContainerRequest).GetConfig()
			for _, variable := range config.GetEnvs() {
				if strings.ContainsRune(string(variable.Value), 0) {
					return status.Errorf(codes.InvalidArgument, "the variable %s has a NUL byte: mount binary data as a file", variable.Key)
				}
			}
			if strings.ContainsRune(strings.Join(slices.Concat(config.GetCommand(), config.GetArgs()), ""), 0) {
				return status.Error(codes.InvalidArgument, "the command has a NUL byte")
			}
			return nil
		}, interceptor)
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
