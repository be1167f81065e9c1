package logflood

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// runtime has one container with a log.
type runtime struct {
	cri.RuntimeServiceClient
	path  string
	ended bool // after it was listed
}

func (runtime) ListContainers(context.Context, *cri.ListContainersRequest, ...grpc.CallOption) (*cri.ListContainersResponse, error) {
	return &cri.ListContainersResponse{Containers: []*cri.Container{{Id: "till"}}}, nil
}

func (r runtime) ContainerStatus(context.Context, *cri.ContainerStatusRequest, ...grpc.CallOption) (*cri.ContainerStatusResponse, error) {
	return &cri.ContainerStatusResponse{Status: &cri.ContainerStatus{LogPath: r.path}}, nil
}

func (r runtime) ReopenContainerLog(context.Context, *cri.ReopenContainerLogRequest, ...grpc.CallOption) (*cri.ReopenContainerLogResponse, error) {
	if r.ended {
		return nil, errors.New("container is not running")
	}
	return &cri.ReopenContainerLogResponse{}, os.WriteFile(r.path, nil, 0o600)
}

func TestLook(t *testing.T) {
	const maxSize = 100
	for _, tt := range []struct {
		name           string
		size           int
		ended          bool
		current, total int64 // bytes afterwards, of the log and of the directory
	}{
		{"left to the kubelet", 199, false, 199, 199 + 7 + 1},
		{"flooded", 5000, false, 0, 5000 + 1},
		{"the container has ended", 5000, true, 5000, 5000 + 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, size := range map[string]int{"1.log": tt.size, "1.log.20270108-120000.gz": 7, "0.log": 1} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Repeat("x", size)), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			g := Guard{Runtime: runtime{path: filepath.Join(dir, "1.log"), ended: tt.ended}, MaxSize: maxSize, Log: slog.New(slog.DiscardHandler)}
			if _, err := g.look(t.Context()); (err != nil) != tt.ended {
				t.Errorf("look = %v", err)
			}
			current, total := int64(-1), int64(0)
			entries, _ := os.ReadDir(dir)
			for _, e := range entries {
				info, err := e.Info()
				if err != nil {
					t.Fatal(err)
				}
				if total += info.Size(); e.Name() == "1.log" {
					current = info.Size()
				}
			}
			if current != tt.current || total != tt.total {
				t.Errorf("the log has %d bytes, and %v have %d; want %d and %d", current, entries, total, tt.current, tt.total)
			}
		})
	}
}
