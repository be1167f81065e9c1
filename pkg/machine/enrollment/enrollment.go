// Package enrollment runs on a machine that has started from the network. It shows a code on the screen, waits until an operator has
// approved the machine, and then installs it or lets it run from memory. pkg/cluster/enroll is its protocol.
package enrollment

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/install"
	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// secretFile keeps the machine's secret, and with it its code, when init starts the enrollment again.
	secretFile = layout.RunDir + "/enroll-secret"
	askPause   = 5 * time.Second
)

// Options say which cluster a machine asks. All are required.
type Options struct {
	CAHash  string    // of the cluster's CA
	Servers []string  // URLs of its API servers
	Out     io.Writer // for progress
}

// Run waits for an approval and does what it says, which may erase a disk. It returns what init must do afterwards.
func Run(ctx context.Context, system *install.System, opt Options) (initctl.Verb, error) {
	o := install.Options{Progress: func(line string) { fmt.Fprintln(opt.Out, "install:", line) }}
	disks, err := system.Disks()
	if err != nil {
		return "", err
	}
	if i := slices.IndexFunc(disks, func(d install.Disk) bool { return system.Unfinished(d, opt.CAHash) }); i >= 0 { // it has its token already
		o.Progress("finish the installation on " + disks[i].Path())
		return initctl.VerbReboot, system.Install(ctx, disks[i], o)
	}
	a, err := awaitApproval(ctx, system, opt.CAHash, opt.Servers)
	if err == nil {
		disks, err = system.Disks()
	}
	if err != nil {
		return "", err
	}
	o.Config, o.Erase = []byte(a.Document), true
	i := slices.IndexFunc(disks, func(d install.Disk) bool { return d.Path() == a.Disk })
	switch {
	case a.Diskless && a.Disk == "":
		fmt.Fprintln(opt.Out, "This machine is approved. It runs from memory.")
		return initctl.VerbReload, atomicfile.Write(sources.Owner, o.Config, 0o600)
	case i < 0:
		return "", fmt.Errorf("the disk %s is gone", a.Disk)
	case a.Diskless:
		fmt.Fprintf(opt.Out, "This machine is approved. It keeps its data on %s, and starts again.\n", a.Disk)
		return initctl.VerbReboot, system.MakeDataDisk(ctx, disks[i], o)
	}
	fmt.Fprintf(opt.Out, "This machine is approved. It installs Cairn on %s, and starts again.\n", a.Disk)
	return initctl.VerbReboot, system.Install(ctx, disks[i], o)
}

// awaitApproval asks the servers in turn until one sends a config file.
func awaitApproval(ctx context.Context, system *install.System, pin string, servers []string) (enroll.Answer, error) {
	secret, err := os.ReadFile(secretFile)
	if err != nil {
		secret = []byte(rand.Text())
		if err := atomicfile.Write(secretFile, secret, 0o600); err != nil {
			return enroll.Answer{}, err
		}
	}
	var shown string
	var drawn time.Time
	for i := 0; ; {
		server, q := servers[i%len(servers)], enroll.Request{Secret: string(secret)}
		var a enroll.Answer
		address, err := describeHardware(&q.Hardware, system, server)
		if err == nil {
			a, err = enroll.Ask(ctx, server, pin, q)
		}
		if a.Document != "" {
			return a, nil
		}
		if err != nil {
			if i++; i >= len(servers) { // one dead server of several is no news
				a.Message = fmt.Sprintf("%s cannot be asked: %v", server, err)
			}
		}
		if text := waitingScreen(q, address, a.Message); text != shown || time.Since(drawn) > time.Minute {
			drawScreen(text, text != shown)
			shown, drawn = text, time.Now()
		}
		if err := retry.Pause(ctx, askPause); err != nil {
			return a, err
		}
	}
}
