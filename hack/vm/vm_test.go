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
	lane.Long(t, 1, lane.VM)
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

func TestStartReportsQEMU(t *testing.T) {
	lane.Long(t, 1, lane.VM)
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
	lane.Long(t, 1, lane.VM)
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
	lane.Long(t, 1, lane.VM)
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
