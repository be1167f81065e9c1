// Package vm runs a disk image in QEMU as a PC or an ARM machine. It offers the console, port forwards, a wire to other
// machines, the power button, reset and a pulled plug. It uses KVM where a guest really runs with it, and reports which
// of the two it used.
package vm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cairn-os/cairn/pkg/build/target"
)

// Config describes a machine.
type Config struct {
	Disk      string        // raw image; the guest writes to it unless Snapshot or ReadOnly
	Firmware  Firmware      // empty means the first of Firmwares
	Target    target.Target // the zero value means amd64
	MemoryMiB int           // 0 means 2048
	CPUs      int           // 0 means 2, or 1 for armv7 in real time
	// Forward maps TCP ports of the host's loopback address to the guest's.
	Forward map[int]int
	// Wire, unless it is nil, is what a second network card with the hardware
	// address MAC is plugged into.
	Wire *Wire
	MAC  string
	// Netboot makes the card at the wire the only one, and the firmware tries it before the disk.
	Netboot bool
	// Console receives everything that the first serial port says.
	Console io.Writer
	// Input is what is typed at the serial port; nil means nothing.
	Input io.Reader
	// Printer, unless it is empty, is a file that gets what a PC's first serial port says. Console and Input have the second then.
	Printer string
	// NoSerial leaves out the serial port, which most small PCs lack. The console stays silent.
	NoSerial bool
	// Snapshot keeps the guest's writes out of Disk.
	Snapshot bool
	// ReadOnly makes the disk refuse writes.
	ReadOnly bool
	// NoReboot ends the machine where it would start again.
	NoReboot bool
	// Watchdog adds an i6300esb, and lets the chipset's own watchdog, which
	// the boot selector arms, reset the machine as well.
	Watchdog bool
	// State is a folder for what a PC keeps while it is off: its UEFI variables, and its TPM's state. Empty means that it keeps nothing.
	State string
	// TPM gives a PC a TPM 2.0.
	TPM bool
	// NoRNG leaves out the hardware generator of random numbers, which old PCs lack.
	NoRNG bool
	// FirmwareCode, unless it is empty, is the file with a PC's UEFI firmware; see NewerFirmware.
	FirmwareCode string
	// Pace is that of the machine's clocks.
	Pace Pace
	// Args are added to QEMU's command line.
	Args []string
}

// defaultCPUs is the number of processors of a machine that names none. Two emulated ones for armv7 mostly wait for each
// other while Linux loads modules, so that in real time the boot misses its deadlines.
func (c Config) defaultCPUs() int {
	if c.Target == target.ARMv7 && c.Pace == (Pace{}) {
		return 1
	}
	return 2
}

// Machine is a running QEMU. Its methods are safe for concurrent use.
type Machine struct {
	// KVM says that the machine runs on the host's processor; otherwise
	// instructions are translated, about twelve times slower.
	KVM bool
	// PowerOn is when QEMU was started.
	PowerOn time.Time

	cmd     *exec.Cmd
	tpm     *tpm   // nil for none
	dir     string // sockets and firmware files
	console *console
	stderr  tail
	done    chan struct{}
	err     error // of QEMU's end; read after done is closed
}

// Start starts a machine. It ends when ctx or this process does, or by Kill, Quit or the guest.
// The error of a QEMU that ends at once comes from Wait.
func Start(ctx context.Context, c Config) (_ *Machine, err error) {
	qemu, err := install(ctx)
	if err != nil {
		return nil, fmt.Errorf("start machine: %w", err)
	}
	dir, err := os.MkdirTemp("", "cairn-vm-")
	if err != nil {
		return nil, fmt.Errorf("start machine: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	c.Target, c.MemoryMiB, c.CPUs = cmp.Or(c.Target, target.AMD64), cmp.Or(c.MemoryMiB, 2048), cmp.Or(c.CPUs, c.defaultCPUs())
	c.Firmware, c.State = cmp.Or(c.Firmware, Firmwares(c.Target)[0]), cmp.Or(c.State, dir)
	m := &Machine{KVM: c.Target == target.AMD64 && KVM(ctx), dir: dir, console: newConsole(c.Console), done: make(chan struct{})}
	h, err := c.hardware(dir, m.KVM)
	if err != nil {
		return nil, fmt.Errorf("start machine: %w", err)
	}
	m.cmd = qemu.command(ctx, h.program, c.arguments(h, dir, m.KVM)...)
	m.cmd.Stdin, m.cmd.Stdout, m.cmd.Stderr = c.Input, m.console, &m.stderr
	m.cmd.WaitDelay = 5 * time.Second // Input may never end
	m.cmd.Env = append(m.cmd.Env, c.Pace.environment(qemu.faketime())...)
	if c.Wire != nil {
		end, err := c.Wire.plug()
		if err != nil {
			return nil, fmt.Errorf("start machine: %w", err)
		}
		defer end.Close() // QEMU has its copy
		m.cmd.ExtraFiles = []*os.File{end}
	}
	if c.TPM {
		if m.tpm, err = startTPM(c.State, &m.stderr); err != nil {
			return nil, fmt.Errorf("start machine: %w", err)
		}
		defer m.tpm.socket.Close() // QEMU has its copy
		m.tpm.attach(m.cmd)
	}
	m.PowerOn = time.Now()
	m.console.start = m.PowerOn
	started := make(chan error)
	go m.run(started)
	if err := <-started; err != nil {
		m.tpm.stop()
		return nil, fmt.Errorf("start machine: %w", err)
	}
	return m, nil
}

// run starts QEMU, reports the result, and waits for QEMU's end.
//
// The kernel kills QEMU when the thread that started it ends (PR_SET_PDEATHSIG in prctl(2)). So run keeps that thread to itself: Go
// ends a thread when another goroutine locks it and returns, as those do that enter a network namespace.
func (m *Machine) run(started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err := m.cmd.Start()
	started <- err
	if err != nil {
		return
	}
	err = m.cmd.Wait()
	m.tpm.stop()
	if text := strings.TrimSpace(m.stderr.String()); err != nil && text != "" {
		err = fmt.Errorf("%w: %s", err, text)
	}
	m.err = errors.Join(err, os.RemoveAll(m.dir))
	m.console.close()
	close(m.done)
}

// Wait waits until the machine is off. Its error is QEMU's.
func (m *Machine) Wait(ctx context.Context) error {
	select {
	case <-m.done:
		return m.err
	case <-ctx.Done():
		return fmt.Errorf("wait for the machine's end: %w", context.Cause(ctx))
	}
}

// Kill pulls the plug: what the guest has not written is lost. It returns when
// QEMU is gone.
func (m *Machine) Kill() error {
	err := m.cmd.Process.Kill()
	<-m.done
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// PowerButton presses the ACPI power button.
func (m *Machine) PowerButton(ctx context.Context) error { return m.command(ctx, "system_powerdown") }

// CtrlAltDel presses these keys.
func (m *Machine) CtrlAltDel(ctx context.Context) error { return m.Press(ctx, "ctrl", "alt", "delete") }

// Press presses keys together. They have QEMU's names, such as "alt" and "f1".
func (m *Machine) Press(ctx context.Context, names ...string) error {
	type key struct {
		Type string `json:"type"`
		Data string `json:"data"`
	}
	var keys []key
	for _, name := range names {
		keys = append(keys, key{"qcode", name})
	}
	return m.commandWith(ctx, "send-key", map[string][]key{"keys": keys})
}

// SetCable plugs in or pulls the cable of the first network card, through which the forwarded ports lead.
func (m *Machine) SetCable(ctx context.Context, plugged bool) error {
	return m.commandWith(ctx, "set_link", map[string]any{"name": "net", "up": plugged})
}

// Screenshot returns what the display shows, as a PNG file. The machine needs a graphics card: see Config.Args.
func (m *Machine) Screenshot(ctx context.Context) ([]byte, error) {
	file := filepath.Join(m.dir, "screen.png")
	if err := m.commandWith(ctx, "screendump", map[string]string{"filename": file, "format": "png"}); err != nil {
		return nil, err
	}
	return os.ReadFile(file)
}

// Plug plugs in a device while the machine runs. properties are those of QEMU's -device, with "driver" for its name.
func (m *Machine) Plug(ctx context.Context, properties map[string]string) error {
	return m.commandWith(ctx, "device_add", properties)
}

// Reset presses the reset button.
func (m *Machine) Reset(ctx context.Context) error { return m.command(ctx, "system_reset") }

// Pause stops the machine's processors; Resume lets them go on.
func (m *Machine) Pause(ctx context.Context) error { return m.command(ctx, "stop") }

// Resume lets a paused machine go on.
func (m *Machine) Resume(ctx context.Context) error { return m.command(ctx, "cont") }

// Quit ends QEMU in order, so that it flushes the disk image.
func (m *Machine) Quit(ctx context.Context) error {
	if err := m.command(ctx, "quit"); err != nil {
		return err
	}
	return m.Wait(ctx)
}

// arguments is QEMU's command line.
func (c Config) arguments(h hardware, dir string, kvm bool) []string {
	// Translated, Kubernetes fills the default buffer of 1 GiB, and QEMU would translate it again.
	accel := "tcg,thread=multi,tb-size=2048"
	if kvm {
		accel = "kvm"
	}
	if c.Printer != "" {
		h.args = append(h.args, "-serial", "file:"+c.Printer)
	}
	args := append(h.args, "-nodefaults", "-no-user-config", "-display", "none", "-accel", accel,
		"-qmp", "unix:"+filepath.Join(dir, "qmp")+",server=on,wait=off")
	if !c.NoSerial {
		args = append(args, "-chardev", "stdio,id=console,signal=off", "-serial", "chardev:console")
	}
	if c.Disk != "" {
		// writethrough: what the guest was told is written is in the
		// image, so killing QEMU is a fair power cut.
		drive := "id=disk,format=raw,cache=writethrough,file=" + escape(c.Disk)
		if c.Snapshot {
			drive += ",snapshot=on"
		}
		if c.ReadOnly {
			drive += ",readonly=on"
		}
		if h.disk == "" {
			args = append(args, "-drive", "if=sd,"+drive)
		} else {
			args = append(args, "-drive", "if=none,"+drive, "-device", h.disk+",drive=disk")
		}
	}
	if !c.Netboot {
		args = append(args, "-netdev", "user,id=net"+c.forwards(), "-device", h.network+",netdev=net")
	} else if h.network += ",bootindex=0"; c.Firmware == BIOS { // a BIOS has its PXE in the card's ROM, and prints it without graphics
		h.network, args = strings.Replace(h.network, "romfile=,", "", 1), append(args, "-machine", "graphics=off")
	}
	if c.Wire != nil {
		args = append(args, "-netdev", fmt.Sprintf("socket,id=wire,fd=%d", wireFD), "-device", h.network+",netdev=wire,mac="+c.MAC)
	}
	args = append(args, h.watchdog...)
	if c.NoReboot {
		args = append(args, "-no-reboot")
	}
	args = append(args, c.Pace.arguments()...)
	return append(args, c.Args...)
}

// escape makes a path the value of one of QEMU's options.
func escape(path string) string { return strings.ReplaceAll(path, ",", ",,") }

func (c Config) forwards() string {
	var rules []string
	for host, guest := range c.Forward {
		rules = append(rules, fmt.Sprintf(",hostfwd=tcp:127.0.0.1:%d-:%d", host, guest))
	}
	slices.Sort(rules)
	return strings.Join(rules, "")
}

// tail keeps the last of what QEMU says about itself.
type tail struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - 4096; over > 0 {
		t.buf = bytes.Clone(t.buf[over:])
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}
