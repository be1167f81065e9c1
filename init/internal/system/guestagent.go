package system

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	virtioPorts    = "/sys/class/virtio-ports"
	guestAgentPort = "org.qemu.guest_agent.0"
	guestAgentDir  = layout.RunDir + "/qemu-ga"
)

// guestAgentCommands are all that the hypervisor may ask. Proxmox's buttons use guest-shutdown instead of the power button.
//
// Two that hypervisors use are left out. guest-set-time would compete with cairnd for the clock. guest-fsfreeze-freeze would stop the
// store until a thaw that may never come, and the disk survives a power cut, and so a snapshot, at any moment.
var guestAgentCommands = []string{
	"guest-sync", "guest-sync-delimited", "guest-ping", "guest-info",
	"guest-network-get-interfaces", "guest-get-host-name", "guest-get-osinfo", "guest-get-time", "guest-fsfreeze-status",
	"guest-shutdown",
}

// guestAgent keeps QEMU's guest agent running while the machine has a port for it. That is no supervised service, because the
// machine's health and the trial of a release must not depend on it.
type guestAgent struct {
	commands *commands
	changed  chan struct{} // a virtio port has come, or has got its name
	leave    func()        // ends the agent; nil before start
}

// portsChanged makes the agent look for its port again. It does not block.
func (a *guestAgent) portsChanged() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// start runs the agent from now until stop. It belongs right before the services: guest-shutdown needs init's socket, and until
// an agent answers, hypervisors press the power button.
func (a *guestAgent) start(ctx context.Context) error {
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := guard.Go(a.commands.log.Printf, "guest agent", func() error { a.keep(running); return nil })
	a.leave = func() { cancel(); <-done }
	return nil
}

func (a *guestAgent) stop() {
	if a.leave != nil {
		a.leave()
	}
}

// keep starts the agent again whenever it ends, and waits while there is no port.
func (a *guestAgent) keep(ctx context.Context) {
	var said string // the console gets the same failure only once
	failed := func(err error, _ time.Duration) {
		if err.Error() != said {
			said = err.Error()
			a.commands.log.Printf("guest agent: %v; it starts again", err)
		}
	}
	for retry.Until(ctx, time.Second, time.Minute, func() error { return a.run(ctx) }, failed) == nil {
		select {
		case <-ctx.Done():
			return
		case <-a.changed:
		}
	}
}

// run returns nil when the machine has no port for the agent.
func (a *guestAgent) run(ctx context.Context) error {
	for {
		device := virtioPort(virtioPorts, guestAgentPort)
		if device == "" {
			return nil
		}
		// An empty config file takes the place of /etc/qemu/qemu-ga.conf, which could allow more commands.
		conf := filepath.Join(guestAgentDir, "empty.conf")
		if err := os.MkdirAll(guestAgentDir, 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(conf, nil, 0o600); err != nil {
			return err
		}
		err := a.commands.runQuietly(ctx, "/usr/sbin/qemu-ga", "--config", conf, "--path", device, "--statedir", guestAgentDir,
			"--allow-rpcs", strings.Join(guestAgentCommands, ","))
		if err != nil {
			return err
		}
		if err := retry.Pause(ctx, time.Second); err != nil { // it ends without an error after SIGTERM, and when its port goes
			return err
		}
	}
}

// virtioPort returns the device of the virtio port with a name, or "". class is the ports' folder in /sys.
func virtioPort(class, name string) string {
	ports, _ := os.ReadDir(class) // a kernel without the driver has no such folder
	for _, port := range ports {
		if text, err := os.ReadFile(filepath.Join(class, port.Name(), "name")); err == nil && strings.TrimSpace(string(text)) == name {
			return "/dev/" + port.Name()
		}
	}
	return ""
}
