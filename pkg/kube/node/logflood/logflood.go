// Package logflood rotates the log of a container that writes faster than the kubelet rotates it.
//
// The kubelet looks at the logs every 10 seconds, and at most every 3. A container that prints in a loop writes hundreds of megabytes in that
// time, and the kubelet keeps and compresses all of it. This package leaves every other log to the kubelet.
package logflood

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// calmPause is the time between two looks, and floodPause that for floodTime after a rotation.
	calmPause  = 250 * time.Millisecond
	floodPause = 25 * time.Millisecond
	floodTime  = 10 * time.Second
	// requestLimit bounds the requests of one look.
	requestLimit = 10 * time.Second
	// stampLayout ends the name of a rotated log, as the kubelet has it.
	stampLayout = "20060102-150405"
)

// Guard watches the logs of a node's containers.
type Guard struct {
	Runtime cri.RuntimeServiceClient
	Dir     string // on the file system of the logs
	MaxSize int64  // the kubelet's limit of a log, in bytes. The Guard acts at twice that.
	Log     *slog.Logger

	containers map[string]*container // that run, by ID
}

type container struct {
	path     string // of its log
	reported bool
}

// Run watches until ctx ends. While the free space of the file system stays the same, a look costs one system call.
func (g *Guard) Run(ctx context.Context) {
	var free, moved int64
	var flooded time.Time
	for pause := calmPause; retry.Pause(ctx, pause) == nil; {
		var st unix.Statfs_t
		if unix.Statfs(g.Dir, &st) != nil {
			continue // the kubelet makes it
		}
		now := int64(st.Bfree) * int64(st.Bsize)
		moved, free = moved+max(now-free, free-now), now
		if moved >= g.MaxSize/2 {
			moved = 0
			rotated, err := g.look(ctx)
			if err != nil {
				g.Log.Debug("logs of containers not checked", "error", err) // containers end, and containerd restarts
			}
			if rotated {
				flooded = time.Now()
			}
		}
		if pause = calmPause; time.Since(flooded) < floodTime {
			pause = floodPause
		}
	}
}

// look rotates each log that is too large, and reports whether there was one.
func (g *Guard) look(ctx context.Context) (rotated bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	err = g.list(ctx)
	for id, c := range g.containers {
		if info, err := os.Stat(c.path); err != nil || info.Size() < 2*g.MaxSize {
			continue
		}
		if !c.reported {
			g.Log.Warn("a container floods its log; only the newest part is kept", "log", c.path)
		}
		rotated, c.reported = true, true
		err = errors.Join(err, g.rotate(ctx, id, c.path))
	}
	return rotated, err
}

// list brings the running containers up to date.
func (g *Guard) list(ctx context.Context) error {
	running := &cri.ContainerFilter{State: &cri.ContainerStateValue{State: cri.ContainerState_CONTAINER_RUNNING}}
	all, err := g.Runtime.ListContainers(ctx, &cri.ListContainersRequest{Filter: running})
	if err != nil {
		return err
	}
	known := g.containers
	g.containers = map[string]*container{}
	for _, c := range all.Containers {
		if known[c.Id] != nil {
			g.containers[c.Id] = known[c.Id]
		} else if answer, err := g.Runtime.ContainerStatus(ctx, &cri.ContainerStatusRequest{ContainerId: c.Id}); err == nil { // else it has gone
			g.containers[c.Id] = &container{path: answer.GetStatus().GetLogPath()}
		}
	}
	return nil
}

// rotate does what the kubelet does, so that `kubectl logs -f` and log collectors follow. It keeps no older log, and compresses none.
func (g *Guard) rotate(ctx context.Context, id, path string) error {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	for _, e := range entries {
		if older := filepath.Join(filepath.Dir(path), e.Name()); strings.HasPrefix(older, path+".") {
			if err := os.Remove(older); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	rotated := path + "." + time.Now().Format(stampLayout)
	if err := os.Rename(path, rotated); err != nil {
		return err
	}
	if _, err := g.Runtime.ReopenContainerLog(ctx, &cri.ReopenContainerLogRequest{ContainerId: id}); err != nil {
		return errors.Join(fmt.Errorf("reopen %s: %w", path, err), os.Rename(rotated, path)) // the container still writes to it
	}
	return nil
}
