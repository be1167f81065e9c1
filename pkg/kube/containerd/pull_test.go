package containerd

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/kube/imagecache"
)

// pulls stands for containerd's image service.
type pulls struct {
	runtimeapi.UnimplementedImageServiceServer
	got *runtimeapi.PullImageRequest
}

func (p *pulls) PullImage(_ context.Context, r *runtimeapi.PullImageRequest) (*runtimeapi.PullImageResponse, error) {
	p.got = r
	return &runtimeapi.PullImageResponse{ImageRef: "pulled"}, nil
}

func TestPullReachesContainerdWhileRegistryAnswers(t *testing.T) {
	registry := httptest.NewServer(http.NotFoundHandler())
	defer registry.Close()
	methods := runtimeapi.ImageService_ServiceDesc.Methods
	upstream := methods[slices.IndexFunc(methods, func(m grpc.MethodDesc) bool { return m.MethodName == "PullImage" })].Handler
	handler := pullWith(&imagecache.Fallback{Registries: imagecache.Registries{HostsDir: t.TempDir()}})(upstream)
	for _, image := range []string{registry.Listener.Addr().String() + "/till", "NO NAME"} {
		sent := &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: image}, Auth: &runtimeapi.AuthConfig{Username: "shop"}}
		var service pulls
		answer, err := handler(&service, t.Context(), func(into any) error { proto.Merge(into.(proto.Message), sent); return nil }, nil)
		if response, _ := answer.(*runtimeapi.PullImageResponse); err != nil || response.GetImageRef() != "pulled" || !proto.Equal(service.got, sent) {
			t.Errorf("%s: answer %v, %v to the request %v; want containerd's to %v", image, answer, err, service.got, sent)
		}
	}
}
