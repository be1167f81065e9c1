package runner

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/config"
)

// VMOptions describe a machine in QEMU.
type VMOptions struct {
	Name      string
	Dir       string // where its disk, SSH key, UEFI variables and TPM are kept
	DiskSize  int64  // bytes; the image is grown to it, as on a larger card
	Firmware  vm.Firmware
	MemoryMiB int
	CPUs      int // see vm.Config
	Console   io.Writer
	Input     io.Reader // typed at its console; may be nil
	Config    []byte    // a cloud-config to merge over the demonstration's; may be nil
	// Ports of 127.0.0.1 that lead to the machine; 0 takes a free one.
	APIPort, SSHPort, PagePort int
	// Watchdog gives the machine a hardware watchdog.
	Watchdog bool
	// TPM gives a PC a TPM 2.0. Its state is the folder vm.TPMDir in Dir.
	TPM bool
	// NoRNG leaves out the hardware generator of random numbers.
	NoRNG bool
	// NoKASLR loads the kernel at a fixed address. A random one now and then covers the log of the last crash.
	NoKASLR bool
	// Wire, unless it is nil, joins the machine with others by a second network
	// card that has Address, such as 10.89.0.11/24.
	Wire     *vm.Wire
	Address  netip.Prefix
	Netboot  bool    // see vm.Config
	Pace     vm.Pace // of its clocks
	Printer  string  // see vm.Config
	NoSerial bool    // see vm.Config
	// Drive are QEMU's options for the disk in the place of the usual ones; see sweep.Arguments.
	Drive []string
}

// VM is a machine in QEMU. Its disk, UEFI variables and TPM stay between Start and Start.
type VM struct {
	o       VMOptions
	target  target.Target
	disk    string
	code    string // see vm.Config.FirmwareCode
	shell   *Shell
	machine *vm.Machine
	console *Console
	done    chan struct{}
	pulled  atomic.Bool // Kill ended it, so QEMU's end is no fault
}

// NewVM makes the disk of a machine: a copy of the image, grown, with a seed
// that holds its configuration and the demonstration's image.
func NewVM(built *image.Output, o VMOptions) (*VM, error) {
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, err
	}
	authorized, err := NewKey(keyFile(o))
	if err != nil {
		return nil, err
	}
	m, err := OpenVM(built, o)
	if err != nil {
		return nil, err
	}
	if err := disk.Copy(built.Disk, m.disk); err != nil {
		return nil, err
	}
	if err := os.Truncate(m.disk, o.DiskSize); err != nil {
		return nil, err
	}
	hello, err := os.ReadFile(built.Hello)
	if err != nil {
		return nil, err
	}
	seed, err := seedConfig(o.Name, authorized, config.Cairn{Network: o.network(), KernelArgs: m.kernelArgs()}, o.Config)
	if err != nil {
		return nil, err
	}
	if args := strings.Join(m.kernelArgs(), " "); args != "" { // already for the first boot
		block, err := bootargs.EncodeArguments(bootargs.TriesKept, args)
		if err := errors.Join(err, imagefile.Put(m.disk, partition.System, disk.Files{bootargs.ArgumentsFile: block})); err != nil {
			return nil, err
		}
	}
	return m, imagefile.Seed(m.disk, map[string][]byte{"config.yaml": seed, "images/hello.tar": hello})
}

// kernelArgs returns what the machine needs because it is emulated, or because of its options.
func (m *VM) kernelArgs() (args []string) {
	if m.o.NoKASLR {
		args = append(args, "nokaslr")
	}
	if m.target == target.ARM64 {
		args = append(args, "kpti=0") // else QEMU drops its address translations at every system call
	}
	if m.o.Firmware == vm.RaspberryPi {
		args = append(args, "initcall_blacklist=bcm2835_wdt_driver_init", "modprobe.blacklist=bcm2835_wdt") // built in, or a module
	}
	return args
}

// OpenVM returns the machine whose disk an earlier NewVM made in o.Dir.
func OpenVM(built *image.Output, o VMOptions) (*VM, error) {
	for _, port := range []*int{&o.APIPort, &o.SSHPort, &o.PagePort} {
		if *port == 0 {
			free, err := freeport.Reserve()
			if err != nil {
				return nil, err
			}
			*port = int(free.Port())
		}
	}
	signer, err := readKey(keyFile(o))
	if err != nil {
		return nil, err
	}
	return &VM{
		o: o, target: built.Target, disk: filepath.Join(o.Dir, "disk.img"),
		shell: &Shell{addr: fmt.Sprintf("127.0.0.1:%d", o.SSHPort), signer: signer},
	}, nil
}

// network is the network's configuration; without a wire it is DHCP at the only card.
func (o VMOptions) network() config.Network {
	if o.Wire == nil {
		return config.Network{}
	}
	return config.Network{Interfaces: map[string]config.Interface{
		"eth0": {DHCP: true}, // QEMU's own network: the way to this machine and out
		"wire": {MAC: o.mac(), Addresses: []string{o.Address.String()}},
	}}
}

// mac is the hardware address of the card at the wire: QEMU's prefix, and what tells apart the addresses of one wire.
func (o VMOptions) mac() string {
	if o.Wire == nil {
		return ""
	}
	ip := o.Address.Addr().As4()
	return net.HardwareAddr{0x52, 0x54, 0, ip[1], ip[2], ip[3]}.String()
}

func keyFile(o VMOptions) string { return filepath.Join(o.Dir, "ssh_key") }

// Disk is the path of the machine's disk.
func (m *VM) Disk() string { return m.disk }

// Enrol makes a machine with vm.SecureBoot trust the certificate on its disk, without the key presses. The machine must be off.
func (m *VM) Enrol() error {
	certificate, err := imagefile.ReadFile(m.disk, partition.System, loader.CertificateFile)
	if err != nil {
		return err
	}
	variables, err := vm.OpenVariables(m.o.Dir, m.o.Firmware)
	if err != nil {
		return err
	}
	return variables.Enrol(certificate)
}

// UpdateDBX revokes one more program, which is none of Cairn's, in a machine with vm.SecureBoot. The machine must be off.
func (m *VM) UpdateDBX() error {
	variables, err := vm.OpenVariables(m.o.Dir, m.o.Firmware)
	if err != nil {
		return err
	}
	return variables.Revoke(sha256.Sum256([]byte(rand.Text())))
}

// UpdateFirmware gives a PC with UEFI a newer firmware from its next Start on. Its variables stay.
func (m *VM) UpdateFirmware(ctx context.Context) (err error) {
	m.code, err = vm.NewerFirmware(ctx, m.o.Firmware)
	return err
}

// Start powers the machine on. It must be off.
func (m *VM) Start(ctx context.Context) error {
	m.console, m.done = NewConsole(m.o.Console), make(chan struct{})
	attached := m.disk
	if len(m.o.Drive) > 0 {
		attached = ""
	}
	machine, err := vm.Start(ctx, vm.Config{
		Disk: attached, Target: m.target, Firmware: m.o.Firmware, MemoryMiB: m.o.MemoryMiB, CPUs: m.o.CPUs,
		Console: m.console, Input: m.o.Input, Watchdog: m.o.Watchdog,
		Forward: map[int]int{m.o.APIPort: 6443, m.o.SSHPort: 22, m.o.PagePort: HelloPort}, Wire: m.o.Wire, MAC: m.o.mac(),
		Netboot: m.o.Netboot, Pace: m.o.Pace, Args: m.o.Drive, Printer: m.o.Printer, NoSerial: m.o.NoSerial,
		State: m.o.Dir, TPM: m.o.TPM, NoRNG: m.o.NoRNG, FirmwareCode: m.code,
	})
	if err != nil {
		return err
	}
	m.machine = machine
	m.pulled.Store(false)
	go func(console *Console, done chan struct{}) {
		defer close(done)
		defer console.end()
		if err := machine.Wait(context.WithoutCancel(ctx)); err != nil && !m.pulled.Load() {
			fmt.Fprintf(console, "%s: QEMU: %v\n", m.o.Name, err)
		}
	}(m.console, m.done)
	return nil
}

// Name implements Machine, as do the methods below.
func (m *VM) Name() string { return m.o.Name }

func (m *VM) PowerOn() time.Time    { return m.machine.PowerOn }
func (m *VM) Console() *Console     { return m.console }
func (m *VM) Done() <-chan struct{} { return m.done }
func (m *VM) API() string           { return fmt.Sprintf("https://127.0.0.1:%d", m.o.APIPort) }
func (m *VM) Page() string          { return fmt.Sprintf("http://127.0.0.1:%d/", m.o.PagePort) }

// Kill pulls the plug and waits until QEMU is gone.
func (m *VM) Kill() error {
	m.pulled.Store(true)
	if err := m.machine.Kill(); err != nil {
		return err
	}
	<-m.done
	return nil
}

// Stop presses the power button and waits until the machine is off. When ctx
// ends first the plug is pulled, and that is an error.
func (m *VM) Stop(ctx context.Context) error {
	if err := m.machine.PowerButton(ctx); err != nil {
		return errors.Join(err, m.Kill())
	}
	select {
	case <-m.done:
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("%s does not power off: %w; its console's end:\n%s", m.o.Name, ctx.Err(), m.console.Tail(25)), m.Kill())
	}
}

func (m *VM) Run(ctx context.Context, line string) (string, error) { return m.shell.Run(ctx, line) }

// PowerButton presses the machine's power button.
func (m *VM) PowerButton(ctx context.Context) error { return m.machine.PowerButton(ctx) }

// CtrlAltDel presses these keys on the machine's keyboard.
func (m *VM) CtrlAltDel(ctx context.Context) error { return m.machine.CtrlAltDel(ctx) }

// Emulated says how the machine's processor comes about.
func (m *VM) Emulated() string {
	if m.machine.KVM {
		return "KVM"
	}
	return "software emulation: /dev/kvm runs no such guest here"
}
