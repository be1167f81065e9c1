// Package containerd runs containerd with a generated configuration and imports the air-gap images into it.
//
// The shims of pods, and the OCI runtimes, are programs of their own: pods keep running while containerd is away.
package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/cmd/containerd/command"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/kube/airgap"
	"github.com/cairn-os/cairn/pkg/kube/containerd/shims"
	"github.com/cairn-os/cairn/pkg/kube/imagecache"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/problem"
)

// importGrace is how long the import of images may delay readiness. The import continues after that.
const importGrace = 20 * time.Second

// importInterval is how often the directories are looked at without a change, for images that somebody removed, and room that has come free.
const importInterval = time.Minute

// shimInterval is how often the shims are asked for a sign of life. One that hangs is killed within a minute, as init does with its services.
const shimInterval = 10 * time.Second

// Options say where containerd's files are.
type Options struct {
	Root       string // durable
	State      string // not durable
	Socket     string
	ConfigFile string // generated
	CNIBinDir  string
	CNIConfDir string
	PauseImage string // of a pod's sandbox; never removed
	// ShimCgroup, below the cgroup v2 root, holds the shims, so that they outlive containerd's own group. Empty: they
	// stay in containerd's.
	ShimCgroup  string
	ShimSockets string   // the directory in which containerd has its shims listen
	ImageDirs   []string // air-gap directories
	ImageState  string   // remembers what was imported
	Registries  config.Registries
	Neighbours  string         // the URL of a mirror that is asked for layers before all others; "": none
	Console     initctl.Client // is told of archives that cannot be imported, if it has a path
	Problems    *problem.Board
}

// PauseImage is the name of the image baked into the root file system.
const PauseImage = "cairn.local/pause:3.10.2"

// DefaultOptions returns the options of a node.
func DefaultOptions() Options {
	return Options{
		Root:        layout.ContainerdDir,
		State:       layout.ContainerdStateDir,
		Socket:      layout.ContainerdSocket,
		ConfigFile:  layout.RunDir + "/containerd.toml",
		CNIBinDir:   "/usr/libexec/cni",
		CNIConfDir:  "/etc/cni/net.d",
		PauseImage:  PauseImage,
		ShimCgroup:  "/cairn/shims",
		ShimSockets: layout.ContainerdRunDir + "/s",
		ImageDirs:   []string{"/usr/share/cairn/images", partition.DataImages, filepath.Join(sources.SeedRoot("/"), partition.SeedImages)},
		ImageState:  layout.ContainerdDir + "/air-gap.json",
	}
}

// Run runs containerd until ctx ends, or until SIGTERM or SIGINT, which containerd also handles itself. It calls ready once
// containerd serves and has the air-gap images, or after 20 s of importing.
func Run(ctx context.Context, log *slog.Logger, o Options, ready func() error) error {
	h, err := inspectHost()
	if err != nil {
		return err
	}
	if o.ShimCgroup != "" && h.cgroupV2 {
		if err := os.MkdirAll(filepath.Join(cgroupRoot, o.ShimCgroup), 0o755); err != nil {
			return fmt.Errorf("create cgroup of shims: %w", err)
		}
	}
	for _, dir := range []string{filepath.Dir(o.ConfigFile), filepath.Dir(o.Socket), o.CNIConfDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("create directory: %w", err)
		}
	}
	if err := o.writeHosts(); err != nil {
		return fmt.Errorf("write registries: %w", err)
	}
	if err := atomicfile.Write(o.ConfigFile, []byte(o.config(h)+o.registryConfig()), 0o600); err != nil {
		return err
	}
	relayStreams(log)
	keepStdinOpen()
	wrapCRI("CreateContainer", refuseNUL)
	wrapCRI("PullImage", pullWith(&imagecache.Fallback{Containerd: o.Socket, Registries: o.RegistryAccess(), Servers: imagecache.OwnServers, Log: log}))
	if line, err := cmdline.Read(cmdline.Path); err != nil || len(line.Config()) > 0 {
		wrapCRI("CreateContainer", maskCommandLine)
	}
	watchdog := &shims.Watchdog{Sockets: o.ShimSockets, Containerd: o.Socket, Interval: shimInterval, Log: log}
	wrapCRI("RunPodSandbox", shareShims(&shims.Placer{Hangs: watchdog.Hangs}))
	asked := ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go watchdog.Run(ctx)
	go o.serveReady(ctx, log, ready)
	err = command.App().Run(ctx, []string{"containerd", "--config", o.ConfigFile})
	// Stopped before it serves, containerd returns the error of its context.
	if err != nil && asked.Err() == nil {
		return fmt.Errorf("containerd ended: %w", err)
	}
	return nil
}

// serveReady waits for the socket, imports the images and reports readiness.
func (o Options) serveReady(ctx context.Context, log *slog.Logger, ready func() error) {
	c, err := o.connect(ctx)
	if err != nil {
		if ctx.Err() == nil {
			log.Error("containerd does not answer", "error", err)
		}
		return
	}
	defer c.Close()
	done := make(chan struct{})
	images := airgap.Containerd{Client: c}
	importer := &airgap.Importer{
		Images: images, Disk: func() (airgap.Disk, error) { return airgap.DiskOf(o.Root) }, Dirs: o.ImageDirs, State: o.ImageState, Log: log,
	}
	var last problem.List
	go func() {
		if err := images.Clean(ctx); err != nil {
			log.Error("air-gap images", "error", err)
		}
		last = o.importImages(ctx, importer, nil)
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(importGrace):
		log.Info("air-gap images are still being imported")
	case <-ctx.Done():
		return
	}
	if err := ready(); err != nil {
		log.Error("notify readiness", "error", err)
	}
	select {
	case <-done:
	case <-ctx.Done():
		return
	}
	importer.Quiet = 5 * time.Second
	importer.Follow(ctx, importInterval, func() { last = o.importImages(ctx, importer, last) })
}

// importImages puts the bad files on the board, and returns them. The console gets those that are not among the last ones. The node works
// without them.
func (o Options) importImages(ctx context.Context, importer *airgap.Importer, last problem.List) problem.List {
	found := importer.Run(ctx)
	if ctx.Err() != nil {
		return nil
	}
	o.Problems.Set("images", found...)
	for _, p := range found {
		told := slices.ContainsFunc(last, func(old problem.Problem) bool { return old.Code == p.Code && old.Object == p.Object })
		if !told && o.Console.Path != "" { // the status has it if this fails
			_ = o.Console.Do(ctx, initctl.Request{Verb: initctl.VerbAnnounce, Text: "images: " + p.Summary()})
		}
	}
	return found
}

// connect waits until containerd serves.
func (o Options) connect(ctx context.Context) (*client.Client, error) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	var last error
	for {
		if _, err := os.Stat(o.Socket); err == nil {
			c, err := client.New(o.Socket, client.WithTimeout(5*time.Second))
			if err == nil {
				if ok, err := c.IsServing(ctx); err == nil && ok {
					return c, nil
				}
				last = errors.Join(err, c.Close())
			} else {
				last = err
			}
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), last)
		case <-tick.C:
		}
	}
}
