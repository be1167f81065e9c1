package system

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/leftover"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

const (
	noSuid = unix.MS_NOSUID
	noDev  = unix.MS_NODEV
	noExec = unix.MS_NOEXEC
)

// pseudoFileSystems are the kernel's file systems. The initramfs has mounted the first four already.
func pseudoFileSystems() []mount.Mount {
	return []mount.Mount{
		{Source: "devtmpfs", Target: "/dev", Type: "devtmpfs", Flags: noSuid, Data: "mode=0755"},
		{Source: "proc", Target: "/proc", Type: "proc", Flags: noSuid | noDev | noExec},
		{Source: "sysfs", Target: "/sys", Type: "sysfs", Flags: noSuid | noDev | noExec},
		{Source: "tmpfs", Target: "/run", Type: "tmpfs", Flags: noSuid | noDev, Data: "mode=0755"},
		{Source: "devpts", Target: "/dev/pts", Type: "devpts", Flags: noSuid | noExec, Data: "gid=5,mode=0620,ptmxmode=0666"},
		{Source: "tmpfs", Target: "/dev/shm", Type: "tmpfs", Flags: noSuid | noDev, Data: "mode=1777"},
		{Source: "mqueue", Target: "/dev/mqueue", Type: "mqueue", Flags: noSuid | noDev | noExec, Optional: true},
		{Source: "tmpfs", Target: "/tmp", Type: "tmpfs", Flags: noSuid | noDev, Data: "mode=1777,size=25%"},
		{Source: "tmpfs", Target: "/root", Type: "tmpfs", Flags: noSuid | noDev, Data: "mode=0700,size=16m"},
		{Source: "cgroup2", Target: "/sys/fs/cgroup", Type: "cgroup2", Flags: noSuid | noDev | noExec, Data: "nsdelegate,memory_recursiveprot", NoCreate: true},
		{Source: "bpf", Target: "/sys/fs/bpf", Type: "bpf", Flags: noSuid | noDev | noExec, Data: "mode=0700", Optional: true, NoCreate: true},
		{Source: "securityfs", Target: "/sys/kernel/security", Type: "securityfs", Flags: noSuid | noDev | noExec, Optional: true, NoCreate: true},
		{Source: "pstore", Target: "/sys/fs/pstore", Type: "pstore", Flags: noSuid | noDev | noExec, Optional: true, NoCreate: true},
		{Source: "efivarfs", Target: "/sys/firmware/efi/efivars", Type: "efivarfs", Flags: noSuid | noDev | noExec, Optional: true, NoCreate: true},
		// The node must see volumes that a pod mounts, and pods those of the node.
		{Source: "none", Target: "/", Flags: unix.MS_SHARED | unix.MS_REC},
	}
}

// directory is one that every boot makes.
type directory struct {
	path string
	mode os.FileMode
}

// directories are on the data partition or on a tmpfs.
func directories() []directory {
	return []directory{
		{layout.StateDir, 0o700}, {layout.StateDir + "/config", 0o700}, {generation.Dir, 0o700}, {sources.Dir, 0o700},
		{partition.DataImages, 0o700}, {layout.StateDir + "/ssh", 0o700}, {crashlog.Kept, 0o700}, {leaseDir, 0o700},
		{layout.StoreDir, 0o700}, {layout.ServerDir, 0o700}, {layout.NodeDir, 0o700}, {layout.ContainerdDir, 0o700},
		{layout.ServerDir + "/manifests", 0o700}, {layout.ServerDir + "/static", 0o700}, {layout.VolumesDir, 0o700},
		{layout.StaticPodDir, 0o700}, {"/var/opt/cni/bin", 0o755},
		{"/var/lib/rancher/k3s/server", 0o700}, {"/var/lib/rancher/k3s/agent/etc/cni", 0o700}, {"/var/lib/rancher/k3s/data/current", 0o700},
		{layout.ContainerdRunDir, 0o711}, {"/run/k3s", 0o711},
		{"/var/lib/kubelet", 0o700}, {"/var/log", 0o755}, {"/var/log/pods", 0o755}, {"/var/log/containers", 0o755},
		{"/var/cache", 0o755}, {layout.TempDir, 0o1777},
		{layout.RunDir, 0o755}, {logfile.Dir, 0o700}, {layout.NotifyDir, 0o700}, {"/run/lock", 0o755},
	}
}

// links are for programs and people that expect the usual paths, or k3s's.
func links() [][2]string {
	return [][2]string{
		{"/proc/self/fd", "/dev/fd"}, {"fd/0", "/dev/stdin"}, {"fd/1", "/dev/stdout"}, {"fd/2", "/dev/stderr"},
		{"/run", "/var/run"}, {"/run/lock", "/var/lock"},
		{layout.ServerDir + "/manifests", "/var/lib/rancher/k3s/server/manifests"},
		{layout.ServerDir + "/static", "/var/lib/rancher/k3s/server/static"},
		{layout.VolumesDir, "/var/lib/rancher/k3s/storage"},
		{partition.DataImages, "/var/lib/rancher/k3s/agent/images"},
		{layout.StaticPodDir, "/var/lib/rancher/k3s/agent/pod-manifests"},
		{"/etc/cni/net.d", "/var/lib/rancher/k3s/agent/etc/cni/net.d"},
		{"/opt/cni/bin", "/var/lib/rancher/k3s/data/cni"}, {"/opt/cni/bin", "/var/lib/rancher/k3s/data/current/bin"},
		{layout.ContainerdRunDir, "/run/k3s/containerd"},
		{layout.ContainerdDir, "/var/lib/rancher/k3s/agent/containerd"}, {layout.ContainerdDir, "/var/lib/containerd"},
	}
}

// persistent are the directories of the root in which owners may keep files.
func persistent() []mount.Mount {
	return []mount.Mount{
		{Source: "/var/home", Target: "/home", Flags: unix.MS_BIND},
		{Source: "/var/opt", Target: "/opt", Flags: unix.MS_BIND},
		{Source: "/var/local", Target: "/usr/local", Flags: unix.MS_BIND},
		{Source: "/var/mnt", Target: "/mnt", Flags: unix.MS_BIND},
		{Source: "/var/media", Target: "/media", Flags: unix.MS_BIND},
		{Source: "/var/srv", Target: "/srv", Flags: unix.MS_BIND},
		{Source: "/var/data", Target: "/data", Flags: unix.MS_BIND},
	}
}

// removeLeftovers frees the room of files that a power cut has left unfinished.
func (m *machine) removeLeftovers(context.Context) error {
	removed, err := leftover.Remove("/")
	for _, path := range removed {
		m.log.Printf("removed the unfinished %s", path)
	}
	return err
}

// makeDirectories makes the directories and links that every boot needs.
func (m *machine) makeDirectories(context.Context) error {
	for _, d := range directories() {
		if err := os.MkdirAll(d.path, 0o755); err != nil {
			return err
		}
		mode := d.mode & os.ModePerm
		if d.mode&0o1000 != 0 {
			mode |= os.ModeSticky
		}
		if err := os.Chmod(d.path, mode); err != nil {
			return err
		}
	}
	for _, l := range links() {
		if _, err := os.Lstat(l[1]); err == nil {
			continue
		}
		if err := os.Symlink(l[0], l[1]); err != nil {
			return err
		}
	}
	for _, p := range persistent() {
		if err := os.MkdirAll(p.Source, 0o755); err != nil { // the owner may choose another mode
			return err
		}
	}
	return mount.ApplyAll("/", persistent())
}

// lastingEtc are the directories below /etc where pods install files that other pods need at the next boot, before the first ones run.
// They are kept below /var/lib/cairn.
var lastingEtc = []string{"/etc/cni", "/etc/cdi", "/etc/kubernetes/node-feature-discovery"}

// mountEtc lays a tmpfs over the root's /etc. Each boot writes the configuration's files there anew.
func mountEtc(context.Context) error {
	const base = layout.RunDir + "/etc"
	upper, work := filepath.Join(base, "upper"), filepath.Join(base, "work")
	for _, dir := range []string{upper, work} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("etc: %w", err)
		}
	}
	mounts := []mount.Mount{{Source: "etc", Target: "/etc", Type: "overlay", Flags: noSuid | noDev,
		Data: fmt.Sprintf("lowerdir=/etc,upperdir=%s,workdir=%s", upper, work)}}
	for _, dir := range lastingEtc {
		if err := os.MkdirAll(layout.StateDir+dir, 0o755); err != nil {
			return fmt.Errorf("etc: %w", err)
		}
		mounts = append(mounts, mount.Mount{Source: layout.StateDir + dir, Target: dir, Flags: unix.MS_BIND})
	}
	if err := mount.ApplyAll("/", mounts); err != nil {
		return err
	}
	return os.Symlink("/etc/cairn/kubeconfig", "/etc/rancher/k3s/k3s.yaml") // control writes it on a server
}
