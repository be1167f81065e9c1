package support

import (
	"context"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

// Machine is where the parts of a bundle come from.
type Machine struct {
	Root               string // of its files; "/" except in tests
	LogDir, ResolvConf string
	KernelLog          func(ctx context.Context, w io.Writer) error
	// Command writes what cairnctl prints for args.
	Command func(ctx context.Context, w io.Writer, args []string) error
}

// Collectors returns the parts of the bundle of a machine with the status st, which may be empty.
func (m Machine) Collectors(st status.Status) []Collector {
	return slices.Concat(m.machineCollectors(), m.clusterCollectors(st))
}

func (m Machine) output(name, line string) Collector {
	return Text(name, func(ctx context.Context, w io.Writer) error { return m.Command(ctx, w, strings.Fields(line)) })
}

// machineCollectors are the parts of every bundle. People who are not root get it, so no part may print what the redactor cannot know:
// the arguments of processes, for example, are those of pods, too.
func (m Machine) machineCollectors() []Collector {
	at := func(path string) string { return filepath.Join(m.Root, path) }
	return []Collector{
		m.output("status.txt", "status --verbose"),
		m.output("status.json", "status --output json"),
		m.output("config/show.txt", "config show"),
		m.output("config/generations.txt", "config generations"),
		m.output("config/diff.txt", "config diff"),
		Logs("logs", m.LogDir),
		Text("logs/kernel.log", m.KernelLog),
		Logs("previous-logs", at(logfile.PreviousDir)),
		Logs("crash", at(crashlog.Kept)),
		Certificates("certificates.txt", at(layout.ServerTLSDir), at(layout.AgentTLSDir)),
		Copy("system/cmdline.txt", at("/proc/cmdline")),
		Copy("system/meminfo.txt", at("/proc/meminfo")),
		Copy("system/mounts.txt", at("/proc/mounts")),
		Programs("system/processes.txt", "uptime", "ps -o pid,ppid,stat,rss,comm"),
		Programs("system/disks.txt", "lsblk -o NAME,SIZE,TYPE,RO,FSTYPE,PARTLABEL,MODEL", "df -h", "df -i /var"),
		Programs("network/addresses.txt", "ip address", "ip neigh"),
		Programs("network/routes.txt", "ip route show table all", "ip -6 route", "ip rule"),
		Programs("network/firewall.txt", "nft list ruleset"),
		Copy("network/counters.txt", at("/proc/net/dev")),
		Copy("network/resolv.conf", m.ResolvConf),
	}
}

// clusterCollectors are the parts that depend on what the machine is. If nobody tells its role, its membership does.
func (m Machine) clusterCollectors(st status.Status) []Collector {
	if st.Config != nil && st.Config.Idle != "" {
		return nil
	}
	member := filepath.Join(m.Root, membership.Path)
	role := st.Role
	if role == "" {
		role = string(membership.RoleOf(member, membership.Server))
	}
	var all []Collector
	if st.Slot.Name != "" || st.Role == "" {
		all = append(all, m.output("upgrade/status.txt", "upgrade status"), m.output("upgrade/history.json", "upgrade history --output json"))
	}
	if st.Role == "" || slices.ContainsFunc(st.Processes, func(p status.Process) bool { return p.Name == "store" }) {
		all = append(all, m.output("store/status.txt", "store status"), m.output("store/snapshots.txt", "store snapshots"))
	}
	containers := Programs("kubernetes/containers.txt", "crictl ps --all") // it needs no API server
	switch role {
	case config.RoleServer:
		api := API(kubeclient.Direct{
			TLSDir: filepath.Join(m.Root, layout.ServerTLSDir), User: "admin", Membership: member, First: []string{layout.OwnAPIServer()},
		}.Access)
		all = append(all, containers, m.output("kubernetes/cluster.txt", "cluster status"),
			api.Nodes("kubernetes/nodes.jsonl"), api.Pods("kubernetes/pods.jsonl", ""), api.Events("kubernetes/events.jsonl"))
	case config.RoleAgent: // it may list only its own pods, and no Events
		api := API(kubeclient.Direct{
			TLSDir: filepath.Join(m.Root, layout.AgentTLSDir), User: "kubelet-client", Membership: member, First: []string{layout.OwnBalancer()},
		}.Access)
		all = append(all, containers, api.Nodes("kubernetes/nodes.jsonl"), api.Pods("kubernetes/pods.jsonl", st.Hostname))
	}
	return all
}

// DefaultPath returns where to save b: in the working directory, or else in one for temporary files.
func (b Bundle) DefaultPath() string {
	return filepath.Join(firstWritable(".", layout.TempDir, "/tmp"), b.Dir+".tar.gz")
}

// bundleSpace is more than a bundle needs, in bytes.
const bundleSpace = 8 << 20

// firstWritable returns the first of dirs that is neither read-only nor full, or else the last.
func firstWritable(dirs ...string) string {
	for _, dir := range dirs {
		var disk unix.Statfs_t
		if unix.Access(dir, unix.W_OK) != nil || unix.Statfs(dir, &disk) != nil {
			continue
		}
		if disk.Bavail*uint64(disk.Bsize) >= bundleSpace {
			return dir
		}
	}
	return dirs[len(dirs)-1]
}
