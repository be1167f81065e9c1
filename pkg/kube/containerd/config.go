package containerd

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/kube/containerd/shims"
	"github.com/cairn-os/cairn/pkg/layout"
)

const cgroupRoot = "/sys/fs/cgroup"

// host is the part of the machine that the configuration depends on.
type host struct {
	cgroupV2 bool
	// resource is true if the process may lower OOM scores (CAP_SYS_RESOURCE). In containers it may not.
	resource bool
}

func inspectHost() (host, error) {
	var h host
	var st unix.Statfs_t
	if err := unix.Statfs(cgroupRoot, &st); err != nil {
		return h, fmt.Errorf("statfs %s: %w", cgroupRoot, err)
	}
	h.cgroupV2 = st.Type == unix.CGROUP2_SUPER_MAGIC
	f, err := os.Open("/proc/self/status")
	if err != nil {
		return h, err
	}
	defer f.Close()
	for s := bufio.NewScanner(f); s.Scan(); {
		value, ok := strings.CutPrefix(s.Text(), "CapEff:")
		if !ok {
			continue
		}
		caps, err := strconv.ParseUint(strings.TrimSpace(value), 16, 64)
		if err != nil {
			return h, fmt.Errorf("effective capabilities: %w", err)
		}
		h.resource = caps&(1<<unix.CAP_SYS_RESOURCE) != 0
	}
	return h, nil
}

// config returns containerd's configuration, version 3. No quoted value has a character that TOML escapes differently from Go.
func (o Options) config(h host) string {
	return fmt.Sprintf(`version = 3
root = %q
state = %q
oom_score = 0

[plugins.'io.containerd.server.v1.grpc']
  address = %q

[plugins.'io.containerd.server.v1.ttrpc']
  address = %q

[plugins.'io.containerd.server.v1.debug']
  address = ''

[plugins.'io.containerd.nri.v1.nri']
  disable = true

[plugins.'io.containerd.cri.v1.images']
  snapshotter = 'overlayfs'
  # Of pulled images only what runs is kept, not the compressed layers as well: cards are small.
  discard_unpacked_layers = true

[plugins.'io.containerd.service.v1.diff-service']
  # A layer counts as unpacked once the database says so, which is flushed. Without this its files are not, and a
  # power cut leaves programs of zeros that no restart mends.
  sync_fs = true

[plugins.'io.containerd.cri.v1.images'.pinned_images]
  sandbox = %q

[plugins.'io.containerd.cri.v1.runtime']
  restrict_oom_score_adj = %t
  enable_unprivileged_ports = true
  enable_unprivileged_icmp = true
  # For the rate in "crictl stats" and in the kubelet's summary. Each time reads the cgroups of all pods.
  stats_collect_period = '30s'

[plugins.'io.containerd.cri.v1.runtime'.cni]
  # Charts of other pod networks install their programs in the second one.
  bin_dirs = [%q, '/opt/cni/bin']
  conf_dir = %q
  use_internal_loopback = true

[plugins.'io.containerd.cri.v1.runtime'.containerd]
  default_runtime_name = %q
`, o.Root, o.State, o.Socket, o.Socket+".ttrpc", o.PauseImage, !h.resource, o.CNIBinDir, o.CNIConfDir, layout.Runtimes()[0]) + o.runtimes(h)
}

// runtimes returns the configuration of a handler for each OCI runtime.
func (o Options) runtimes(h host) string {
	var text strings.Builder
	for _, runtime := range layout.Runtimes() {
		fmt.Fprintf(&text, `
[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.%[1]s]
  runtime_type = 'io.containerd.runc.v2'
  pod_annotations = [%[2]q]

[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.%[1]s.options]
  BinaryName = %[1]q
  Root = %[3]q
  SystemdCgroup = false
`, runtime, shims.Annotation, runtime.StateDir())
		if o.ShimCgroup != "" && h.cgroupV2 {
			fmt.Fprintf(&text, "  ShimCgroup = %q\n", o.ShimCgroup)
		}
	}
	return text.String()
}
