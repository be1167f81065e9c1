package system

import (
	"context"
	"errors"
	"log"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/drivers"
	"github.com/cairn-os/cairn/pkg/linux/devlink"
	"github.com/cairn-os/cairn/pkg/linux/module"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/serialport"
	"github.com/cairn-os/cairn/pkg/linux/uevent"
)

// devices loads the drivers of the machine's devices, and watches its power buttons.
type devices struct {
	log      *log.Logger
	powerOff func()
	modules  *module.Loader // nil until start has found the modules
	disks    *devlink.Disks // nil until start

	portsChanged func() // is told of each event of a virtio port
}

// start loads the drivers of all devices. From then on it loads those of new devices, and reports dm-verity's errors.
func (d *devices) start(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx) // the phase ends, and devices come and go until shutdown
	d.disks = &devlink.Disks{Sys: "/sys", Dir: "/dev/disk"}
	loader, err := module.Open("/")
	if err != nil {
		return err
	}
	d.modules = loader
	hotplug := loader.Hotplug()
	listenErr := d.listen(ctx, hotplug)             // before the first scan, so that no device is missed
	inputs, _ := filepath.Glob("/dev/input/event*") // the pattern is right
	for _, path := range inputs {
		d.watchButton(ctx, path)
	}
	var listErr error
	listed := guard.Go(d.log.Printf, "modules", func() error { listErr = loader.LoadListed(); return nil }) // on another core
	// A driver that fails on some device of the machine is no reason to call the machine unhealthy, or to roll back.
	report := func(err error) { d.log.Printf("hotplug: %v", err) }
	if err := loader.Coldplug(module.AliasFile); err != nil {
		report(err)
	}
	// Only now, so that a USB network adapter does not take the name of a built-in card.
	guard.Go(d.log.Printf, "hotplug", func() error { hotplug.Run(ctx, report); return nil })
	d.nameDisks() // those that the initramfs has found
	<-listed
	return errors.Join(listenErr, listErr, loader.MakeNodes("/dev"))
}

// listen handles the kernel's device events from now on.
func (d *devices) listen(ctx context.Context, hotplug *module.Hotplug) error {
	listener, err := uevent.Listen()
	if err != nil {
		return err
	}
	guard.Go(d.log.Printf, "device events", func() error {
		reported := map[string]bool{} // a program may read a damaged block again and again
		return listener.Run(ctx, func(e uevent.Event) {
			if alias := e.Modalias(); alias != "" {
				hotplug.Add(alias)
			}
			d.handle(ctx, e)
			if text := corruption(e); text != "" && !reported[text] {
				reported[text] = true
				d.log.Print(text)
			}
		}, func(err error) {
			d.log.Printf("hotplug: %v", err)
			if errors.Is(err, uevent.ErrOverrun) {
				hotplug.Lost()
				d.nameDisks()
			}
		})
	})
	return nil
}

// handle acts on the event of a button, a disk or a serial port.
func (d *devices) handle(ctx context.Context, e uevent.Event) {
	name := e.Env["DEVNAME"]
	switch {
	case e.Action == "add" && strings.HasPrefix(name, "input/event"):
		d.watchButton(ctx, "/dev/"+name)
	case e.Subsystem() == "block" && !strings.HasPrefix(e.DevPath, "/devices/virtual/block/"):
		d.nameDisks()
	case e.Subsystem() == "virtio-ports":
		d.portsChanged()
	case e.Subsystem() == "tty" && strings.HasPrefix(name, "tty"):
		if err := nameSerialPort(e, name); err != nil {
			d.log.Printf("hotplug: %v", err)
		}
	}
}

// nameDisks keeps the stable names of disks.
func (d *devices) nameDisks() {
	if err := d.disks.Update(); err != nil {
		d.log.Printf("hotplug: %v", err)
	}
}

// nameSerialPort keeps the stable names of USB serial devices.
func nameSerialPort(e uevent.Event, name string) error {
	switch e.Action {
	case "add":
		names, err := serialport.Names("/sys", e.DevPath)
		return errors.Join(err, devlink.Link(serialport.Dir, name, names))
	case "remove":
		return devlink.Unlink(serialport.Dir, name)
	}
	return nil
}

// load loads the modules that the configuration names.
func (d *devices) load(modules []string) error {
	if d.modules == nil && len(modules) > 0 {
		return errors.New("cairn.modules: this release has no kernel modules")
	}
	var errs []error
	for _, spec := range modules {
		errs = append(errs, drivers.Machine{Root: "/"}.Explain(spec, d.modules.Load(spec)))
	}
	return errors.Join(errs...)
}

// corruption returns the console's message for a block that dm-verity refused, or "".
func corruption(e uevent.Event) string {
	where, ok := e.Env["DM_VERITY_ERR_BLOCK_NR"] // "0,4711": type and number
	if !ok {
		return ""
	}
	kind, block, _ := strings.Cut(where, ",")
	what := "block " + block
	if kind != "0" {
		what = "hash block " + block
	}
	return "THE ROOT FILE SYSTEM IS CORRUPTED: dm-verity refused " + what +
		"; programs that need it fail. Upgrade to another release, or replace the card or disk."
}

// watchButton powers the machine off in order when the device's power button is pressed.
func (d *devices) watchButton(ctx context.Context, path string) {
	guard.Go(d.log.Printf, "power button", func() error {
		err := power.WatchButton(ctx, path, func() {
			d.log.Print("the power button was pressed")
			d.powerOff()
		})
		if errors.Is(err, power.ErrNoButton) || errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENODEV) {
			return nil // another kind of input, or unplugged
		}
		return err
	})
}
