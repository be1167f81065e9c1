package vm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"
)

const (
	program = "qemu-system-x86_64"
	// emulatedCPU is the model of the processor without KVM.
	emulatedCPU = "qemu64"
	// kvmPatience is how long the trial guest may take; a good one needs
	// half a second.
	kvmPatience = 4 * time.Second
)

// KVM reports whether a guest runs at full speed by /dev/kvm. It tries one the
// first time: on some hosts (kvm_pvm) the device opens, and then interprets an
// ordinary guest, far slower than QEMU's translation.
func KVM(ctx context.Context) bool { return kvmOnce(ctx) }

// kvmOnce remembers the answer: the host's does not change.
var kvmOnce = func() func(context.Context) bool {
	var once sync.Once
	var works bool
	return func(ctx context.Context) bool {
		once.Do(func() { works = tryKVM(context.WithoutCancel(ctx)) == nil })
		return works
	}
}()

// exitCode counts for a blink, or far beyond kvmPatience if it is interpreted.
// Then it makes the debug device end QEMU with exitStatus.
func exitCode() []byte {
	return []byte{
		0x66, 0xb9, 0, 0, 0, 0x04, // mov ecx,1<<26
		0x66, 0x49, 0x75, 0xfc, // dec ecx; jnz
		0xb0, 0x10, 0xe6, 0xf4, // mov al,0x10; out 0xf4,al
		0xf4, 0xeb, 0xfd, // hlt; jmp
	}
}

// bootDisk is a disk that a BIOS boots to code. SeaBIOS reads none that is
// much smaller.
func bootDisk(code []byte) []byte {
	disk := make([]byte, 1<<20)
	copy(disk, code)
	disk[510], disk[511] = 0x55, 0xaa
	return disk
}

const exitStatus = 0x10<<1 | 1

func tryKVM(ctx context.Context) (err error) {
	kvm, err := os.OpenFile("/dev/kvm", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err := kvm.Close(); err != nil {
		return err
	}
	return tryGuest(ctx, "kvm", "host")
}

// tryGuest boots exitCode.
func tryGuest(ctx context.Context, accel, cpu string) (err error) {
	qemu, err := install(ctx)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "cairn-vm-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	disk := filepath.Join(dir, "disk")
	if err := os.WriteFile(disk, bootDisk(exitCode()), 0o600); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, kvmPatience)
	defer cancel()
	cmd := qemu.command(ctx, program, "-nodefaults", "-no-user-config", "-display", "none", "-machine", "q35",
		"-m", "64", "-accel", accel, "-cpu", cpu, "-device", "isa-debug-exit,iobase=0xf4,iosize=4",
		"-drive", "if=none,id=disk,format=raw,readonly=on,file="+disk, "-device", "virtio-blk-pci,drive=disk,bootindex=1")
	err = cmd.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == exitStatus {
		return nil
	}
	return fmt.Errorf("trial guest: %w", errors.Join(err, ctx.Err()))
}
