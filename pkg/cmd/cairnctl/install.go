//go:build linux

package main

import (
	"errors"
	"fmt"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/install"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const installLong = `Put the Cairn that runs from a USB drive on a disk of this machine. The command says what it will erase, and asks.

A disk that holds Cairn gets this system, and keeps its data and its configuration. A disk that holds k3OS is taken over
with its volumes and its cluster. Any other disk is erased, and gets the USB drive's seed.

Without DISK the command lists the disks and asks; with --yes it takes the machine's only other disk.

With --yes it takes only a disk that is blank or holds Cairn or k3OS; any other needs --erase. It also refuses to give
Cairn's data an older release, or one that skips a minor version of Kubernetes.

Keeping encrypted data needs the disk's recovery key. The command takes it from --recovery-key-file, or from the file
` + encryption.RecoveryFile + ` on this USB drive's first partition, or asks for it.`

// installer is one run of "cairnctl install".
type installer struct {
	cmd              *cobra.Command
	system           *install.System
	yes, erase, once bool
	config, then     string
	recoveryKeyFile  string
}

func installCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "install [DISK]", Short: "Put this system on a disk of the machine", Long: installLong,
		Example: "  cairnctl install\n  cairnctl install /dev/sda --config https://example.com/till-07.yaml --yes --then reboot",
		Args:    usage(cobra.MaximumNArgs(1)),
	}
	i := &installer{cmd: cmd}
	cmd.Flags().BoolVar(&i.yes, "yes", false, "don't ask")
	cmd.Flags().BoolVar(&i.erase, "erase", false, "erase the disk whatever it holds, also Cairn or k3OS with its data")
	cmd.Flags().BoolVar(&i.once, "once", false, "do nothing if this USB drive has installed itself on the disk before")
	cmd.Flags().StringVar(&i.config, "config", "", "the installed machine's configuration: a file, a URL, or github:NAME for only that account's keys")
	cmd.Flags().StringVar(&i.then, "then", "", "reboot or poweroff, when the installation is complete")
	cmd.Flags().StringVar(&i.recoveryKeyFile, "recovery-key-file", "", "a `file` with the recovery key of an encrypted disk, or - for standard input")
	choices(cmd, "then", "reboot", "poweroff")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if !slices.Contains([]string{"", "reboot", "poweroff"}, i.then) {
			return usageError{fmt.Errorf("--then is reboot or poweroff, not %q", i.then)}
		}
		return reportToInit(i.install(n, args))
	}
	return cmd
}

// reportToInit returns err. If init runs this command, it also shows err in the status.
func reportToInit(err error) error {
	if err != nil {
		notify.GiveUp(err)
	}
	return err
}

func (i *installer) install(n node, args []string) (err error) {
	if i.system, err = install.Running(); err != nil {
		return err
	}
	d, err := i.choose(args)
	if err != nil {
		return err
	}
	installed := i.system.Installed(d)
	if installed { // the power may have been cut at the end of a takeover
		if err := i.system.WipeCopy(d, i.progress); err != nil {
			return err
		}
	}
	if i.once && installed {
		i.say("Cairn is installed on %s already. Take the USB drive out, and start the machine again.", d.Path())
		return nil
	}
	if err := i.run(d); err != nil || i.then == "" {
		return err
	}
	return n.do(i.cmd.Context(), initctl.Request{Verb: initctl.Verb(i.then)})
}

func (i *installer) say(format string, args ...any) {
	fmt.Fprintf(i.cmd.ErrOrStderr(), format+"\n", args...)
}

func (i *installer) progress(line string) { i.say("install: %s", line) }

// choose returns the disk that args or the user name.
func (i *installer) choose(args []string) (install.Disk, error) {
	if slices.Contains(args, "") { // as from a variable that is not set: it must not stand for the only disk
		return install.Disk{}, errors.New(`"" is not a disk to install on`)
	}
	if wait := blockdev.SettleTime(); i.yes && len(args) == 0 && wait > 0 { // else the first of two disks would pass for the only one
		i.say("Waiting %s for further disks.", wait)
		if err := retry.Pause(i.cmd.Context(), wait); err != nil {
			return install.Disk{}, err
		}
	}
	disks, err := i.system.Disks()
	if err != nil {
		return install.Disk{}, err
	}
	d, err := i.system.Choose(disks, strings.Join(args, ""))
	if errors.Is(err, install.ErrWhichDisk) && !i.yes {
		answer, _ := ask(i.cmd, "Cairn can be installed on a disk; "+i.system.List(disks)+"\nWhich one? ") // nobody may be there
		return i.system.Choose(disks, answer)
	}
	return d, err
}

func (i *installer) run(d install.Disk) (err error) {
	if err := i.system.Fits(d); err != nil {
		return err
	}
	o := install.Options{Erase: i.erase, Unattended: i.yes, Progress: i.progress}
	if i.config != "" {
		if o.Config, err = i.document(); err != nil {
			return err
		}
	}
	action, err := i.system.Plan(d, o)
	if err == nil && action == install.Keep {
		err = i.checkRelease(d)
	}
	if err == nil {
		o.Key, err = i.unlock(d, action)
	}
	if err != nil {
		return fmt.Errorf("nothing is changed: %w", err)
	}
	unconfigured := i.config == "" && !i.system.HasSeed()
	if action == install.Erase && unconfigured && !i.yes {
		if i.config, err = ask(i.cmd, "This USB drive has no configuration. Give github:NAME, gitlab:NAME, or the URL of a config.yaml: "); err != nil {
			return err
		}
		if i.config == "" {
			i.say("Without a configuration nobody can log in to the installed machine.")
		} else if o.Config, err = i.document(); err != nil {
			return err
		}
	}
	i.say("%s", action.Describe(d, o))
	if err := confirm(i.cmd, i.yes, d.Name); err != nil {
		return err
	}
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // it finishes also if ssh is cut off
	if err := i.system.Install(i.cmd.Context(), d, o); err != nil {
		return err
	}
	i.say("Cairn is installed on %s. Take the USB drive out when the machine is off, or let it start from that disk.", d.Path())
	return nil
}

// unlock returns the key of a disk that keeps encrypted data, and nil for any other.
func (i *installer) unlock(d install.Disk, action install.Action) ([]byte, error) {
	ctx := i.cmd.Context()
	if action != install.Keep || !d.Encrypted {
		if i.recoveryKeyFile != "" {
			return nil, fmt.Errorf("--recovery-key-file: %s keeps no encrypted data", d.Path())
		}
		return nil, nil
	}
	var text string
	if i.recoveryKeyFile != "" {
		given, err := readSources([]string{i.recoveryKeyFile})
		if err != nil {
			return nil, err
		}
		text = string(given[0].Data)
	}
	key, err := i.system.Unlock(ctx, d, encryption.FindRecoveryKeys(text)...)
	if err != nil && !i.yes && i.recoveryKeyFile == "" {
		if text, err = ask(i.cmd, fmt.Sprintf("The data on %s is encrypted. Type its recovery key: ", d.Path())); err != nil {
			return nil, err
		}
		key, err = i.system.Unlock(ctx, d, encryption.FindRecoveryKeys(text)...)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w; see `cairnctl help encryption`, or give --erase", d.Path(), err)
	}
	return key, nil
}

// checkRelease compares this system with the one on d, whose data it gets. A person is warned; with --yes it refuses.
func (i *installer) checkRelease(d install.Disk) error {
	own, err := release.Load(release.Path)
	if err != nil {
		return err
	}
	var installed release.Info
	if d.WithRoot(func(dir string) (err error) {
		installed, err = release.Load(filepath.Join(dir, release.Path))
		return err
	}) != nil {
		return nil // its system is missing or damaged, and this one repairs it
	}
	problem := release.DataProblem(installed, own)
	switch {
	case problem == "":
	case i.yes:
		return fmt.Errorf("%s %s; use another release, or run `cairnctl install` without --yes and confirm", d.Path(), problem)
	default:
		i.say("WARNING: %s %s.", d.Path(), problem)
	}
	return nil
}

// document returns the checked configuration that --config names.
func (i *installer) document() (data []byte, err error) {
	if data, err = install.ReadConfig(i.cmd.Context(), i.config); err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	all := []config.Source{{Name: "config.yaml", Data: data}}
	warn(i.cmd, config.Warnings(all))
	_, _, err = config.Merge(all)
	return data, err
}
