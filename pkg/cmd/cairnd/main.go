// Command cairnd is the machine daemon: administration interface, clock, and the watch over the Kubernetes node.
// Init starts it; its interface is the configuration file.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/boot/clockfile"
	"github.com/cairn-os/cairn/pkg/boot/drivers"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/fleet/site"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/gcpace"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/timerslack"
	"github.com/cairn-os/cairn/pkg/machine"
	"github.com/cairn-os/cairn/pkg/machine/commands"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	go gcpace.Run(ctx, timerslack.Follow)
	err := run(ctx, os.Stderr, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "cairnd:", err)
		notify.GiveUp(err)
		os.Exit(1)
	}
}

func run(ctx context.Context, stderr io.Writer, args []string) error {
	flags := flag.NewFlagSet("cairnd", flag.ContinueOnError)
	flags.SetOutput(stderr)
	path := flags.String("config", sources.Effective, "the effective cloud-config `file`")
	keepTime := flags.Bool("clock", true, "keep the machine's clock by NTP (off in container mode)")
	screen := flags.Bool("screen", true, "show the status on the display (off in container mode)")
	idle := flags.Bool("idle", false, "the machine is not a node: neither watch its health nor upgrade it")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	cfg, err := config.Load(*path)
	if err != nil && !errors.Is(err, config.ErrNoConfig) {
		return err
	}
	if cfg == nil {
		cfg = &config.Config{}
	}
	kubelet := layout.NodeRunDir + "/kubelet-client.kubeconfig"
	role := membership.RoleOf(membership.Path, membership.Role(cfg.EffectiveRole()))
	if role == membership.Witness || *idle {
		kubelet = "" // it is no node of Kubernetes
	}
	tlsDir := layout.AgentTLSDir
	if role == membership.Server {
		tlsDir = layout.ServerTLSDir
	}
	var backups *schedule.Machine
	if kubelet != "" {
		backups = &schedule.Machine{Root: "/", Server: role == membership.Server, Config: cfg.Cairn.Backup, Zone: time.Local, Recipients: cfg.BackupRecipients()}
	}
	host, err := os.Hostname() // init has set it, from the configuration or the machine's own
	if err != nil {
		return fmt.Errorf("host name: %w", err)
	}
	opt := machine.Options{
		Node: host, Role: role, Kubeconfig: kubelet, Membership: membership.Path, Socket: machineapi.Path, InitSocket: initctl.Path,
		LogDir: logfile.Dir, Token: cfg.Cairn.Token, NTPServers: cfg.Cairn.NTPServers, KeepTime: *keepTime, TimeStamp: clockfile.Path,
		SSHKeys: cfg.SSHAuthorizedKeys, Idle: *idle, TLSDir: tlsDir, Config: cfg.Cairn, Backups: backups,
		Screen: *screen && !*idle, // an idle machine's display has the installer, or the errors of its configuration
		Upgrades: machine.Upgrades{
			Upgrade: cfg.Cairn.Upgrade, Health: cfg.Cairn.Health, Server: role == membership.Server,
			Store:   role == membership.Witness || role == membership.Server && cfg.Cairn.Datastore.Kind() == config.Own,
			Drivers: &drivers.Machine{Root: "/", Links: drivers.Links, Configured: func() ([]string, error) { return configuredModules(*path) }},
		},
		Log: slog.New(slog.NewTextHandler(stderr, nil)),
	}
	if cfg.Cairn.Fleet.URL != "" && kubelet != "" {
		var cluster kubeclient.Access
		if role == membership.Server {
			cluster = kubeclient.Direct{TLSDir: tlsDir, User: "front-proxy", First: []string{layout.OwnAPIServer()}}.Access
		}
		opt.Fleet = site.NewMember(site.MemberOptions{
			Fleet: cfg.Cairn.Fleet, Server: role == membership.Server, KeyFile: atrest.Path, Node: opt.OwnNode(), Paths: inspect.OwnPaths(), Log: opt.Log,
			StartRunner: commands.Start, Cluster: cluster, TLSDir: tlsDir, Window: cfg.Cairn.Upgrade.Window,
		})
	}
	m, err := machine.New(opt)
	if err != nil {
		return err
	}
	return m.Run(ctx)
}

// configuredModules reads cairn.modules anew, because that key changes without a restart of cairnd.
func configuredModules(path string) ([]string, error) {
	cfg, err := config.Load(path)
	if errors.Is(err, config.ErrNoConfig) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return cfg.Cairn.Modules, nil
}
