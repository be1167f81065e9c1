package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/supervise"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/provision"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/vt"
)

// setPassword gives root the password. Only the console asks for it.
func setPassword(ctx context.Context, c commands, password string) error {
	if password == "" {
		return nil
	}
	if !strings.HasPrefix(password, "$") {
		var hash lastOutput
		c.env = append(slices.Clone(c.env), "PASSWORD="+password) // every process could read an argument
		if err := c.stream(ctx, &hash, "/bin/sh", "-c", `printf '%s\n' "$PASSWORD" | mkpasswd -m sha512 -P 0`); err != nil {
			return fmt.Errorf("cairn.password: mkpasswd: %w", err)
		}
		password = hash.text()
	}
	return provision.Password("/", password)
}

// allowedTerminals leaves out the serial ports that the owner's setting does not name. The kernel may still print on them in this
// boot, but nobody shall ask a printer for its password.
func allowedTerminals(terminals []string, setting config.SerialConsole) []string {
	if setting == "" {
		return terminals
	}
	return slices.DeleteFunc(terminals, func(name string) bool { return name != "tty1" && name != setting.Port() })
}

// noStatus replaces the status screen while cairnd does not run: white on blue, so that nobody takes it for a verdict.
const noStatus = "\x1b[1;37;44m\x1b[K\n THE STATUS OF THIS COMPUTER IS NOT KNOWN\x1b[K\n\x1b[K\x1b[0m\n\n" +
	" It may be restarting or switching off. If this stays for ten minutes,\n call support.\n\n Alt+F1: messages and login. Alt+F2: this screen."

// abandonsScreen reports whether p is a cairnd that no longer keeps the status screen up to date.
func abandonsScreen(p status.Process) bool {
	ended := []supervise.State{supervise.Stopping, supervise.Stopped, supervise.Backoff}
	return p.Name == "cairnd" && slices.Contains(ended, supervise.State(p.State))
}

// clearScreen keeps the status screen from staying green. It does not switch terminals, so it hides nothing.
func clearScreen() error {
	if !vt.HasDisplay("/sys") {
		return nil
	}
	return vt.Second.Draw(noStatus)
}

// keepSerialConsole hands cairn.serial_console to GRUB, and restarts the machine if that moves the console. A release on trial leaves
// it alone: the restart would cost it a try.
func keepSerialConsole(m *machine) error {
	want := m.config.Cairn.SerialConsole
	incomplete := m.seedErr != nil || m.generation.Problem != "" // the file with the key may be the one that cannot be read
	unknown := incomplete && want == ""
	if m.slot.current() != nil || unknown || m.data.mustKeepCommandLine() {
		return nil
	}
	running, err := os.ReadFile(cmdline.Path)
	if err != nil {
		return err
	}
	restart := false
	if !live.Is(m.data.disk) {
		restart, err = bootloader.New(bootloader.Dir{Path: layout.SystemMount}).KeepConsole(want, string(running))
	} else if !bootargs.HasConsole(string(running), want) {
		err = errors.New("this system runs from memory, so its CD or its netboot server chooses the kernel's console; set the key there")
	}
	switch {
	case err != nil:
		return fmt.Errorf("cairn.serial_console: %w", err)
	case restart:
		m.log.Print("the serial console has changed: the machine restarts to use it")
		m.request(power.Reboot)
	case want.Port() != "" && !vt.HasPort("/sys", want.Port()):
		return fmt.Errorf("cairn.serial_console: this machine has no port %s; `dmesg | grep tty` shows its ports", want.Port())
	}
	return nil
}

// consoleServices returns the processes that talk to a person at the machine: the installer, or a login if there is a password.
func consoleServices(terminals []string, password bool, install config.Install) (table []supervise.Service) {
	installer := func(name, redirection string, args ...string) supervise.Service {
		if install.Device != "" && install.Device != config.Ask {
			args = append(args, install.Device)
		}
		if install.Erase {
			args = append(args, "--erase")
		}
		if install.ConfigURL != "" {
			args = append(args, "--config", install.ConfigURL)
		}
		// It starts again after a wrong answer or a failed download.
		argv := append([]string{"/bin/sh", "-c", `exec cairnctl install "$@" ` + redirection, "sh"}, args...)
		return supervise.Service{Name: name, Argv: argv, After: []string{"cairnd"}, Oneshot: true, ReadyTimeout: forever}
	}
	if len(install.Cluster) > 0 {
		argv := []string{"/bin/sh", "-c", `exec cairnctl machines enroll "$@" >/dev/kmsg 2>&1`, "sh", install.ClusterCA}
		return []supervise.Service{{Name: "enroll", Argv: append(argv, install.Cluster...), After: []string{"cairnd"}, Oneshot: true, Notify: true, ReadyTimeout: forever}}
	}
	if install.Silent {
		then := "reboot"
		if install.PowerOff {
			then = "poweroff"
		}
		silent := installer("install", ">/dev/kmsg 2>&1", "--yes", "--once", "--then", then)
		silent.Notify = true // the status says why it refuses
		table = append(table, silent)
	}
	for _, tty := range terminals {
		switch {
		case install.Wanted() && !install.Silent:
			table = append(table, installer("install-"+tty, "<>/dev/"+tty+" >&0 2>&0", "--then", "poweroff"))
		case password:
			// The loop keeps a logout from counting as a crash.
			argv := []string{"/bin/sh", "-c", "while :; do getty -L 0 " + tty + " linux; sleep 1; done"}
			table = append(table, supervise.Service{Name: "login-" + tty, Argv: argv, OOMScore: -900})
		}
	}
	return table
}
