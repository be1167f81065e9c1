//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
	"github.com/cairn-os/cairn/pkg/machine/support"
)

const supportLong = `Write a support bundle: one .tar.gz with the status, the configuration, all logs, crash records, upgrades, disks, network,
store, certificate dates, Nodes, pods and Events. It has none of the machine's secrets, no Secrets, and neither the
environment nor the arguments of pods.

A part that fails or hangs is named in summary.txt and stops nothing: the exit code is 0 if the bundle was written.`

// collectTimeout is how long a part of the bundle may take. It is longer than the status needs while processes hang.
const collectTimeout = 25 * time.Second

func supportCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "support", Short: "Write one archive with status, logs and more, without secrets", Long: supportLong,
		Example: "  cairnctl support\n  ssh root@till-07 cairnctl support --file - > till-07.tar.gz",
		Args:    usage(cobra.NoArgs),
	}
	file := cmd.Flags().String("file", "", "write to the new file `PATH`, or - for standard output; default: one in the working directory")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *file == standardStream && isTerminal(cmd.OutOrStdout()) {
			return usageError{errors.New("standard output is a terminal: redirect it to a file")}
		}
		if err := n.present(); err != nil {
			return err
		}
		bundle := n.bundle(cmd)
		if *file == standardStream {
			return writeBundle(cmd, bundle, cmd.OutOrStdout())
		}
		return saveBundle(cmd, bundle, *file)
	}
	return cmd
}

// bundle prepares this machine's bundle.
func (n node) bundle(cmd *cobra.Command) support.Bundle {
	fmt.Fprintf(cmd.ErrOrStderr(), "Collecting; a part that hangs is given up after %v.\n", collectTimeout)
	st, _ := n.status(cmd.Context()) // the collector of the status reports the error
	if st.Hostname == "" {
		st.Hostname, _ = os.Hostname()
	}
	return support.Bundle{
		Dir:        fmt.Sprintf("cairn-support-%s-%s", st.Hostname, time.Now().UTC().Format("20060102T150405Z")),
		Collectors: slices.Concat(n.machineCollectors(), n.clusterCollectors(st)),
		Mask:       n.redactor(cmd).String, Timeout: collectTimeout,
		Progress: func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), line) },
	}
}

// machineCollectors are the parts of every bundle. People who are not root get it, so no part may print what the redactor cannot know:
// the arguments of processes, for example, are those of pods, too.
func (n node) machineCollectors() []support.Collector {
	at := func(path string) string { return filepath.Join(n.root, path) }
	return []support.Collector{
		n.output("status.txt", "status"),
		n.output("status.json", "status --output json"),
		n.output("config/show.txt", "config show"),
		n.output("config/generations.txt", "config generations"),
		n.output("config/diff.txt", "config diff"),
		support.Folder("logs", n.paths.logs),
		support.Text("logs/kernel.log", func(ctx context.Context, w io.Writer) error {
			return n.kernelLog(ctx, w, logfile.Options{Lines: -1})
		}),
		support.Folder("previous-logs", at(logfile.PreviousDir)),
		support.Folder("crash", at(crashlog.Kept)),
		support.Certificates("certificates.txt", at(layout.ServerTLSDir), at(layout.AgentTLSDir)),
		support.Copy("system/cmdline.txt", at("/proc/cmdline")),
		support.Copy("system/meminfo.txt", at("/proc/meminfo")),
		support.Copy("system/mounts.txt", at("/proc/mounts")),
		support.Programs("system/processes.txt", "uptime", "ps -o pid,ppid,stat,rss,comm"),
		support.Programs("system/disks.txt", "lsblk -o NAME,SIZE,TYPE,RO,FSTYPE,PARTLABEL,MODEL", "df -h", "df -i /var"),
		support.Programs("network/addresses.txt", "ip address", "ip neigh"),
		support.Programs("network/routes.txt", "ip route show table all", "ip -6 route", "ip rule"),
		support.Programs("network/firewall.txt", "nft list ruleset"),
		support.Copy("network/counters.txt", at("/proc/net/dev")),
		support.Copy("network/resolv.conf", n.resolvConf),
	}
}

// clusterCollectors are the parts that depend on what the machine is. If nobody tells its role, its membership does.
func (n node) clusterCollectors(st status.Status) []support.Collector {
	if st.Config != nil && st.Config.Idle != "" {
		return nil
	}
	member := filepath.Join(n.root, membership.Path)
	role := st.Role
	if role == "" {
		role = string(membership.RoleOf(member, membership.Server))
	}
	var all []support.Collector
	if st.Slot.Name != "" || st.Role == "" {
		all = append(all, n.output("upgrade/status.txt", "upgrade status"), n.output("upgrade/history.json", "upgrade history --output json"))
	}
	if st.Role == "" || slices.ContainsFunc(st.Processes, func(p status.Process) bool { return p.Name == "store" }) {
		all = append(all, n.output("store/status.txt", "store status"), n.output("store/snapshots.txt", "store snapshots"))
	}
	containers := support.Programs("kubernetes/containers.txt", "crictl ps --all") // it needs no API server
	switch role {
	case config.RoleServer:
		api := support.API(kubeclient.Direct{
			TLSDir: filepath.Join(n.root, layout.ServerTLSDir), User: "admin", Membership: member, First: []string{layout.OwnAPIServer()},
		}.Access)
		all = append(all, containers, n.output("kubernetes/cluster.txt", "cluster status"),
			api.Nodes("kubernetes/nodes.jsonl"), api.Pods("kubernetes/pods.jsonl", ""), api.Events("kubernetes/events.jsonl"))
	case config.RoleAgent: // it may list only its own pods, and no Events
		api := support.API(kubeclient.Direct{
			TLSDir: filepath.Join(n.root, layout.AgentTLSDir), User: "kubelet-client", Membership: member, First: []string{layout.OwnBalancer()},
		}.Access)
		all = append(all, containers, api.Nodes("kubernetes/nodes.jsonl"), api.Pods("kubernetes/pods.jsonl", st.Hostname))
	}
	return all
}

// output collects what a command line of cairnctl prints. A status that finds a problem has not failed.
func (n node) output(name, line string) support.Collector {
	return support.Text(name, func(ctx context.Context, w io.Writer) error {
		cmd := newRoot(n.paths)
		cmd.SetArgs(strings.Fields(line))
		cmd.SetOut(w)
		cmd.SetErr(w)
		if err := cmd.ExecuteContext(ctx); !errors.As(err, new(finding)) {
			return err
		}
		return nil
	})
}

func writeBundle(cmd *cobra.Command, b support.Bundle, w io.Writer) error {
	failed, err := b.Write(cmd.Context(), w)
	if err == nil && failed > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "%d of %d parts are incomplete; %s in the bundle says why.\n", failed, len(b.Collectors), support.SummaryFile)
	}
	return err
}

// saveBundle writes the bundle to a new file, and prints its path. If path is "", it chooses one.
func saveBundle(cmd *cobra.Command, b support.Bundle, path string) error {
	if path == "" {
		path = filepath.Join(firstWritable(".", layout.TempDir, "/tmp"), b.Dir+".tar.gz")
	}
	path, err := filepath.Abs(path)
	if err == nil {
		err = atomicfile.Create(path, func(w *os.File) error { return writeBundle(cmd, b, w) })
	}
	if err != nil {
		return fmt.Errorf("save the bundle: %w", err)
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), path)
	return err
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
