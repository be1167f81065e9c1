package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/lane"
)

// say returns code that prints a line at the serial port and halts.
func say(line string) []byte {
	var code []byte
	code = append(code, 0xba, 0xf8, 0x03) // mov dx,0x3f8
	for _, c := range []byte(line + "\n") {
		code = append(code, 0xb0, c, 0xee) // mov al,c; out dx,al
	}
	code = append(code, 0xf4, 0xeb, 0xfd) // hlt; jmp
	return code
}

func TestMachine(t *testing.T) {
	lane.Require(t, "vm")
	disk := filepath.Join(t.TempDir(), "disk,1")
	if err := os.WriteFile(disk, bootDisk(say("hello")), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	var out strings.Builder
	m, err := Start(ctx, Config{Disk: disk, MemoryMiB: 64, Console: &out, Watchdog: true, Forward: map[int]int{0: 22}})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Kill()
	first, err := m.WaitConsole(ctx, regexp.MustCompile(`h(el+)o`))
	if err != nil || first.Text != "hello" || len(first.Groups) != 1 || first.Groups[0] != "ell" || first.At <= 0 {
		t.Fatalf("console: %+v, %v; want hello", first, err)
	}
	t.Logf("kvm %v, hello after %v", m.KVM, first.At)
	if err := m.Pause(ctx); err != nil {
		t.Error(err)
	}
	if err := m.Resume(ctx); err != nil {
		t.Error(err)
	}
	if err := m.Reset(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := m.WaitConsole(ctx, regexp.MustCompile(`hello`)); err != nil {
		t.Errorf("after reset: %v", err)
	}
	if err := m.Quit(ctx); err != nil {
		t.Errorf("quit: %v", err)
	}
	if _, err := m.WaitConsole(ctx, regexp.MustCompile(`more`)); !errors.Is(err, ErrOff) {
		t.Errorf("console of a machine that is off: %v; want ErrOff", err)
	}
	if got := strings.Count(out.String(), "hello"); got != 2 {
		t.Errorf("console writer saw hello %d times; want 2", got)
	}
}

// remapCode is a boot sector for two processors. The second switches a PCI device's memory on and off, as Linux does while it boots, and
// then says "done". The first reads a constant register meanwhile, and says "wrong" if it changes. QEMU's emulation checks no segment
// limits, so real mode reaches all addresses.
func remapCode() []byte {
	first := []byte{
		0xfa, 0x31, 0xc0, 0x8e, 0xd8, // cli; xor ax,ax; mov ds,ax
		0x66, 0xc7, 0x06, 0x00, 0x80, 0xea, 0x00, 0x7d, 0x00, // put "jmp 0:0x7d00" at 0x8000
		0xa2, 0x04, 0x80, // and its last byte
		0x67, 0x66, 0xc7, 0x05, 0x00, 0x03, 0xe0, 0xfe, 0x00, 0x45, 0x0c, 0x00, // APIC: reset the other processor
		0x67, 0x66, 0xc7, 0x05, 0x00, 0x03, 0xe0, 0xfe, 0x08, 0x46, 0x0c, 0x00, // APIC: start it at 0x8000
		0x67, 0x66, 0x81, 0x3d, 0x00, 0x00, 0xd0, 0xfe, 0x01, 0xa2, 0x86, 0x80, // cmp dword [0xfed00000],0x8086a201: the HPET's ID
		0x74, 0xf2, // je to the cmp
	}
	second := []byte{
		0x66, 0xb8, 0x04, 0x08, 0x00, 0x80, // mov eax,0x80000804: the command register of 00:01.0
		0xba, 0xf8, 0x0c, 0x66, 0xef, // mov dx,0xcf8; out dx,eax
		0xb2, 0xfc, 0xb9, 0x00, 0x10, // mov dl,0xfc; mov cx,4096
		0x34, 0x02, 0xee, 0xe2, 0xfb, // xor al,2; out dx,al; loop to the xor
	}
	code := make([]byte, 0x100)
	copy(code, append(first, say("wrong")...))
	return slices.Concat(code, second, say("done"))
}

// TestMemoryMapChanges fails with QEMU 10.0, which then reads from the wrong device or aborts. See "QEMU" in hack/README.md.
func TestMemoryMapChanges(t *testing.T) {
	lane.Require(t, "vm")
	if KVM(t.Context()) {
		t.Skip("tests QEMU's emulation, and this machine has KVM")
	}
	disk := filepath.Join(t.TempDir(), "disk")
	if err := os.WriteFile(disk, bootDisk(remapCode()), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	m, err := Start(ctx, Config{Disk: disk, MemoryMiB: 64})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Kill()
	if said, err := m.WaitConsole(ctx, regexp.MustCompile(`done|wrong`)); err != nil || said.Text != "done" {
		t.Errorf("the guest says %q, %v; want done", said.Text, err)
	}
}

func TestStartReportsQEMU(t *testing.T) {
	lane.Require(t, "vm")
	m, err := Start(t.Context(), Config{Disk: filepath.Join(t.TempDir(), "missing")})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Wait(t.Context()); err == nil || !strings.Contains(err.Error(), "missing") {
		t.Errorf("machine without its disk: %v; want QEMU's message", err)
	}
}

// TestMachineEndsWithProcess ends a test's process without any cleanup, as the timeout of go test does.
func TestMachineEndsWithProcess(t *testing.T) {
	lane.Require(t, "vm")
	const diskVariable = "CAIRN_ABANDONED_DISK"
	if disk := os.Getenv(diskVariable); disk != "" {
		runUntilKilled(t, disk)
		return
	}
	disk := filepath.Join(t.TempDir(), "disk")
	if err := os.WriteFile(disk, bootDisk(say("hello")), 0o600); err != nil {
		t.Fatal(err)
	}
	owner := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	owner.Env = append(os.Environ(), diskVariable+"="+disk, "TMPDIR="+filepath.Dir(disk))
	out, err := owner.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := owner.Start(); err != nil {
		t.Fatal(err)
	}
	var pid int
	if _, err := fmt.Fscan(out, &pid); err != nil {
		rest, _ := io.ReadAll(out)
		t.Fatalf("read QEMU's process ID: %v\n%s", err, rest)
	}
	qemu, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(qemu)
	defer unix.PidfdSendSignal(qemu, unix.SIGKILL, nil, 0)
	if err := owner.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = owner.Wait() // it reports the signal

	ended, err := 0, error(unix.EINTR)
	for errors.Is(err, unix.EINTR) {
		ended, err = unix.Poll([]unix.PollFd{{Fd: int32(qemu), Events: unix.POLLIN}}, int(time.Minute.Milliseconds()))
	}
	if err != nil || ended == 0 {
		t.Errorf("QEMU outlives the process that started it (poll: %v)", err)
	}
}

// runUntilKilled boots a disk that says hello, prints QEMU's process ID, and waits.
func runUntilKilled(t *testing.T, disk string) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	m, err := Start(ctx, Config{Disk: disk, MemoryMiB: 64})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.WaitConsole(ctx, regexp.MustCompile(`hello`)); err != nil {
		t.Fatal(err)
	}
	fmt.Println(m.cmd.Process.Pid)
	t.Error(m.Wait(ctx))
}

// TestTrialGuest shows that the trial for KVM can pass: translation runs it.
func TestTrialGuest(t *testing.T) {
	lane.Require(t, "vm")
	if err := tryGuest(t.Context(), "tcg", emulatedCPU); err != nil {
		t.Error(err)
	}
}

func TestConsoleFind(t *testing.T) {
	c := newConsole(nil)
	c.start = time.Now()
	for _, s := range []string{"one t", "wo\n", "two three\n"} {
		if _, err := c.Write([]byte(s)); err != nil {
			t.Fatal(err)
		}
	}
	re := regexp.MustCompile(`(?:(four)|(two))`)
	first, _, ok1 := c.find(re)
	second, _, ok2 := c.find(re)
	_, changed, ok3 := c.find(re)
	if !ok1 || !ok2 || ok3 || changed == nil {
		t.Fatalf("found %v %v %v; want the two texts once each", ok1, ok2, ok3)
	}
	if first.Groups[0] != "" || first.Groups[1] != "two" || second.At < first.At {
		t.Errorf("matches %+v, %+v", first, second)
	}
	c.close()
	if _, changed, _ := c.find(re); changed != nil {
		t.Error("a closed console promises more")
	}
}
