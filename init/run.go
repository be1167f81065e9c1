package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/cairn-os/cairn/init/internal/bootlog"
	"github.com/cairn-os/cairn/init/internal/early"
	"github.com/cairn-os/cairn/init/internal/emergency"
	"github.com/cairn-os/cairn/init/internal/feeder"
	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/init/internal/system"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/uptime"
	"github.com/cairn-os/cairn/pkg/linux/vt"
	"github.com/cairn-os/cairn/pkg/linux/watchdog"
	"golang.org/x/sys/unix"
)

// Exit codes of a container. They tell the program that started it what to do next.
const (
	exitPowerOff = 0
	exitFailed   = 1
	exitUsage    = 2
	exitReboot   = 3
)

// listen catches every signal that asks PID 1 to stop.
func listen() <-chan os.Signal {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGUSR2, unix.SIGPWR)
	// These signals would end PID 1: after a write to a console that is gone, or by somebody's mistaken kill. init
	// catches and drops them. It must not ignore them: every process that it starts, also shells in pods, would
	// ignore them, too.
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE, unix.SIGHUP, unix.SIGQUIT, unix.SIGABRT)
	return signals
}

// machine runs the early stage in an initramfs, and the system stage on a real root. Then it restarts the machine or
// switches it off. It never returns: if reboot(2) fails, the machine stays on with the reason on its console.
func machine() {
	signals := listen()
	ctx := context.Background()
	var logger *log.Logger
	var line cmdline.Line
	var dog *feeder.Feeder
	stage, action := "the start", power.Reboot
	err := guard.Call(func() (err error) {
		if logger, line, err = early.Prepare(); err != nil {
			return err
		}
		// As early as possible: if something hangs before this, a person must restart the machine.
		dog = feeder.New(logger.Printf, watchdog.Path)
		if _, err := dog.Arm(); err != nil {
			logger.Print(err)
		}
		inRAM, err := mount.IsRAM("/")
		if err != nil {
			return err
		}
		if inRAM {
			stage = "early boot"
			return early.Run(ctx, logger, line, dog)
		}
		stage = "the system"
		action, err = system.Run(ctx, system.Options{Line: line, Since: uptime.Now, Log: logger, Signals: signals, Watchdog: dog})
		return err
	})
	if logger == nil {
		logger = bootlog.ToStderr()
	}
	if err != nil {
		action = power.Reboot
		w := emergency.Waiter{Logf: logger.Printf, Keyboards: keyboards(), Signals: signals, Watchdog: dog}
		w.Wait(ctx, line, stage, err)
		guard.Within(30*time.Second, logger.Printf, "sync", func() error { unix.Sync(); return nil })
		guard.Within(10*time.Second, logger.Printf, "watchdog", dog.BeforeRestart)
	}
	logger.Print(guard.Call(action.Do))
	select {}
}

// keyboards returns the inputs of a person at the machine. /dev/console is only the last of them, mostly a serial port.
func keyboards() (inputs []io.Reader) {
	names := vt.Consoles("/sys")
	if len(names) == 0 { // sysfs may be what has failed
		names = []string{"console"}
	}
	for _, name := range names {
		if f, err := os.OpenFile("/dev/"+name, os.O_RDONLY|unix.O_NOCTTY|unix.O_NONBLOCK, 0); err == nil {
			inputs = append(inputs, f)
		}
	}
	return inputs
}

// container runs the system stage in name spaces that another program prepared.
func container(args []string) int {
	flags := flag.NewFlagSet("init", flag.ContinueOnError)
	flags.Bool("container", false, "run in prepared name spaces")
	text := flags.String("cmdline", "", "what a machine has on its kernel command line")
	if err := flags.Parse(args); err != nil {
		return exitUsage
	}
	logger := bootlog.ToStderr()
	var action power.Action
	start := time.Now()
	err := guard.Call(func() (err error) {
		action, err = system.Run(context.Background(), system.Options{
			Container: true, Line: cmdline.Parse(*text), Log: logger, Signals: listen(),
			Since: func() time.Duration { return time.Since(start) },
		})
		return err
	})
	switch {
	case err != nil:
		logger.Print(emergency.Screen("the container", err))
		return exitFailed
	case action == power.Reboot:
		return exitReboot
	}
	return exitPowerOff
}

// ask asks the running init to stop the node.
func ask(name string, args []string) error {
	verb, err := stopVerb(name, args)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := (initctl.Client{Path: initctl.Path}).Do(ctx, initctl.Request{Verb: verb}); err != nil {
		if errors.Is(err, os.ErrPermission) {
			return errors.New("only root may do that")
		}
		return fmt.Errorf("ask init: %w", err)
	}
	return nil
}
