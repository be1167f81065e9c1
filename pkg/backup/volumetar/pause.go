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

// runcRoot is where containerd's shim has runc keep the state of Kubernetes' containers.
const runcRoot = layout.ContainerdRunDir + "/runc/k8s.io"

// guardScript resumes the containers in its arguments once its input ends. That also happens when the backup is killed.
const guardScript = `trap '' HUP INT TERM; read -r _; for id; do runc --root ` + runcRoot + ` resume "$id"; done`

// container is what `runc list` says.
type container struct {
	ID, Status, Bundle string
}

// PauseContainers freezes the containers that mount one of the volumes, with runc(8). It fits Capture.Pause.
func PauseContainers(ctx context.Context, volumes []backup.Volume) (resume func() error, err error) {
	ids, err := users(ctx, volumes, "running")
	if err != nil {
		return nil, err
	}
	guard := exec.Command("/bin/sh", append([]string{"-c", guardScript, "sh"}, ids...)...)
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
			err = fmt.Errorf("container %s is still paused; run `runc --root %s resume %[1]s`", paused[0], runcRoot)
		}
		return err
	}
	for _, id := range ids {
		// It fails for a container that has just ended. If one goes on writing, Capture notices that.
		_, _ = runc(context.WithoutCancel(ctx), "pause", id)
	}
	return resume, nil
}

// users returns the IDs of the containers in that status which mount one of the volumes.
func users(ctx context.Context, volumes []backup.Volume, status string) ([]string, error) {
	if _, err := os.Stat(runcRoot); errors.Is(err, fs.ErrNotExist) {
		return nil, nil // no container has run since the boot
	}
	out, err := runc(ctx, "list", "--format", "json")
	if err != nil {
		return nil, err
	}
	var all []container
	if err := json.Unmarshal(out, &all); err != nil {
		return nil, fmt.Errorf("runc list: %w", err)
	}
	var ids []string
	for _, c := range all {
		spec, err := os.ReadFile(filepath.Join(c.Bundle, "config.json"))
		if err == nil && c.Status == status && mountsAny(spec, volumes) { // without the file it has just been removed
			ids = append(ids, c.ID)
		}
	}
	return ids, nil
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

func runc(ctx context.Context, args ...string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, "runc", append([]string{"--root", runcRoot}, args...)...).Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil {
		return nil, fmt.Errorf("runc %s: %w", args[0], err)
	}
	return out, nil
}
