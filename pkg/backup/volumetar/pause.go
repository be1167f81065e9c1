//go:build linux

package volumetar

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/layout"
)

// namespace is containerd's for Kubernetes, and bundles is where it has a directory for each container there.
const (
	namespace = "k8s.io"
	bundles   = layout.ContainerdStateDir + "/io.containerd.runtime.v2.task/" + namespace
)

// guardScript runs the commands in its arguments, of five words each, once its input ends. That also happens when the backup is killed.
const guardScript = `trap '' HUP INT TERM; read -r _; while [ $# -gt 0 ]; do "$1" "$2" "$3" "$4" "$5"; shift 5; done`

// container is one that containerd has started.
type container struct {
	id      string
	runtime layout.Runtime
}

// command returns the five words that have the container's runtime do something with it.
func (c container) command(verb string) []string {
	return []string{string(c.runtime), "--root", filepath.Join(c.runtime.StateDir(), namespace), verb, c.id}
}

func (c container) run(ctx context.Context, verb string) ([]byte, error) {
	argv := c.command(verb)
	return exec.CommandContext(ctx, argv[0], argv[1:]...).Output()
}

// is reports whether the container has a status. One that has just been removed has none.
func (c container) is(ctx context.Context, status string) bool {
	out, err := c.run(ctx, "state")
	var state struct{ Status string }
	return err == nil && json.Unmarshal(out, &state) == nil && state.Status == status
}

// PauseContainers freezes the containers that mount one of the volumes, by their OCI runtime. It fits Capture.Pause.
func PauseContainers(ctx context.Context, volumes []backup.Volume) (resume func() error, err error) {
	running, err := users(ctx, volumes, "running")
	if err != nil {
		return nil, err
	}
	guard := exec.Command("/bin/sh", "-c", guardScript, "sh")
	for _, c := range running {
		guard.Args = append(guard.Args, c.command("resume")...)
	}
	guard.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // out of reach of a signal to the backup's group
	input, err := guard.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := guard.Start(); err != nil {
		return nil, fmt.Errorf("pause containers: %w", err)
	}
	// Init kills the whole cgroup of cairnd, which starts scheduled backups, when that process ends. Without cgroup v2 it does not.
	if procs, err := os.OpenFile("/sys/fs/cgroup/cgroup.procs", os.O_WRONLY, 0); err == nil {
		_, _ = fmt.Fprint(procs, guard.Process.Pid) // where it is, the guard still covers the end of this process
		_ = procs.Close()
	}
	resume = func() error {
		_ = errors.Join(input.Close(), guard.Wait()) // it fails for a container that has ended; the list tells what matters
		paused, err := users(context.WithoutCancel(ctx), volumes, "paused")
		if err == nil && len(paused) > 0 {
			err = fmt.Errorf("container %s is still paused; run `%s`", paused[0].id, strings.Join(paused[0].command("resume"), " "))
		}
		return err
	}
	for _, c := range running {
		// It fails for a container that has just ended. If one goes on writing, Capture notices that.
		_, _ = c.run(context.WithoutCancel(ctx), "pause")
	}
	return resume, nil
}

// users returns the containers in that status which mount one of the volumes.
func users(ctx context.Context, volumes []backup.Volume, status string) (found []container, err error) {
	entries, err := os.ReadDir(bundles)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // no container has run since the boot
	}
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		// A container without these files is just being created or removed.
		spec, _ := os.ReadFile(filepath.Join(bundles, entry.Name(), "config.json"))
		runtime, _ := os.ReadFile(filepath.Join(bundles, entry.Name(), "runtime"))
		if c := (container{entry.Name(), layout.Runtime(runtime)}); mountsAny(spec, volumes) && c.is(ctx, status) {
			found = append(found, c)
		}
	}
	return found, ctx.Err()
}

// mountsAny reports whether a container's OCI runtime spec mounts one of the volumes. The kubelet's paths for a volume and its
// subPaths have the PersistentVolume's name as an element. Volumes that k3s made are mounted by their own path.
func mountsAny(spec []byte, volumes []backup.Volume) bool {
	var s struct{ Mounts []struct{ Source string } }
	if json.Unmarshal(spec, &s) != nil {
		return false
	}
	for _, m := range s.Mounts {
		elements := strings.Split(m.Source, "/")
		for _, v := range volumes {
			if slices.Contains(elements, v.Name) || slices.Contains(elements, filepath.Base(v.Path)) {
				return true
			}
		}
	}
	return false
}
