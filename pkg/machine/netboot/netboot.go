// Package netboot starts new machines from this node: by DHCP, TFTP and HTTP.
//
// The firmware gets iPXE, iPXE gets a script, and the script loads the running release, which runs from memory (package live).
// All of that is public. The new machine then asks the cluster for its configuration: see package enroll.
package netboot

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/throttle"
	"github.com/cairn-os/cairn/pkg/config"
)

// Names of what a machine loads.
const (
	ScriptFile = "cairn.ipxe"
	Kernel     = "vmlinuz"
	Initramfs  = "initramfs.img"
	Live       = "live.img"
)

// LoaderDir has iPXE's programs.
const LoaderDir = "/usr/lib/ipxe"

// diskFirst begins each script. A disk with a system comes first, so firmware that prefers the network does no harm: neither to a
// node, nor to somebody else's machine.
const diskFirst = `#!ipxe
prompt --timeout 3000 Cairn: press a key to skip the system on the disk, if there is one && goto network ||
iseq ${platform} efi && sanboot --no-describe --drive 0 ||
iseq ${platform} pcbios && sanboot --no-describe --drive 0x80 ||
:network
`

// again ends a script that has started nothing. Most firmware would wait for a person.
const again = " Starting again.\nsleep 10\nreboot\n"

// Script returns the script for iPXE, with the kernel's arguments.
//
// A network card may bring an old iPXE. That takes the first "mem=" for the memory's size, which would be that of reserve_mem. Under
// UEFI the kernel then loads each "initrd=" itself, without padding; only Live has a size that lets an archive follow.
func Script(arguments string) string {
	return diskFirst + `imgfree
kernel ` + Kernel + ` initrd=` + Live + ` initrd=` + Initramfs + ` ipxe.mem=2G cairn.slot=a ` + arguments +
		` && initrd ` + Initramfs + ` && initrd ` + Live + ` && boot ||
echo Cairn: the system could not be loaded or started.` + again
}

// Options say what to serve.
type Options struct {
	Config config.Cairn
	Target string // of the running release: "amd64"
	// Cluster returns the kernel arguments that lead a new machine to the cluster, or an error if this node is in none yet.
	Cluster func() (string, error)
	Slot    *Slot
	Log     *slog.Logger
}

// Run serves until ctx ends, or until a port cannot be used.
func Run(ctx context.Context, o Options) error {
	if len(loaders[o.Target]) == 0 {
		return fmt.Errorf("machines of %s cannot start from the network", o.Target)
	}
	parts, ctx := errgroup.WithContext(ctx)
	d := newDHCP(o)
	parts.Go(func() error { return d.serve(ctx, firewall.DHCPPort) })
	parts.Go(func() error { return d.serve(ctx, firewall.PXEPort) })
	parts.Go(func() error { return serveTFTP(ctx, o) })
	parts.Go(func() error { return serveHTTP(ctx, o) })
	return parts.Wait()
}

// mostTransfers bounds the connections of TFTP, and those of HTTP.
const mostTransfers = 32

func host(address string) string {
	h, _, _ := net.SplitHostPort(address) // it comes from the kernel
	return h
}

func serveHTTP(ctx context.Context, o Options) error {
	l, err := net.Listen("tcp4", fmt.Sprint(":", firewall.NetbootPort))
	if err != nil {
		return err
	}
	requests := &throttle.Throttle{Name: "netboot's HTTP", Each: 8, All: 50, Log: o.Log}
	var loading sync.Map // the addresses that load the system: one must not hold all connections
	server := &http.Server{
		ReadTimeout: 10 * time.Second, WriteTimeout: 20 * time.Minute, MaxHeaderBytes: 4 << 10,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			twice := false
			if r.URL.Path == "/"+Live {
				if _, twice = loading.LoadOrStore(host(r.RemoteAddr), true); !twice {
					defer loading.Delete(host(r.RemoteAddr))
				}
			}
			if !requests.Allow(host(r.RemoteAddr)) || twice {
				w.WriteHeader(http.StatusTooManyRequests)
			} else if err := o.answer(w, r); err != nil {
				o.Log.Warn("netboot: a file is not served", "to", r.RemoteAddr, "error", err)
				if r.URL.Path == "/"+ScriptFile {
					fmt.Fprint(w, diskFirst, "echo Cairn: the node that answers is not ready.", again)
				} else {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			}
		}),
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	return server.Serve(netutil.LimitListener(l, mostTransfers))
}

// answer returns an error only before it has sent anything.
func (o Options) answer(w http.ResponseWriter, r *http.Request) error {
	name := strings.TrimPrefix(r.URL.Path, "/")
	if !slices.Contains([]string{ScriptFile, Kernel, Initramfs, Live}, name) {
		http.NotFound(w, r)
		return nil
	}
	if err := o.Slot.open(); err != nil {
		return err
	}
	switch name {
	case ScriptFile:
		cluster, err := o.Cluster()
		if err == nil {
			fmt.Fprint(w, Script(o.arguments(cluster)))
		}
		return err
	case Live:
		o.Log.Info("netboot: a machine loads the system", "address", host(r.RemoteAddr))
		w.Header().Set("Content-Length", fmt.Sprint(o.Slot.liveSize()))
		if err := o.Slot.writeLive(w); err != nil {
			o.Log.Warn("netboot: the system is not sent to its end", "to", r.RemoteAddr, "error", err)
		}
	default:
		http.ServeFile(w, r, path.Join(bootMount, name))
	}
	return nil
}

// arguments returns the kernel arguments of a new machine. It gets this node's serial console, because it has no config file yet.
func (o Options) arguments(cluster string) string {
	return bootargs.WithConsole(o.Slot.arguments, o.Config.SerialConsole) + " " + cluster
}
