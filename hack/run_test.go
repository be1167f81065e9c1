package main

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestConsoleKeepsNewLines(t *testing.T) {
	pty, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("needs a pseudoterminal: %v", err)
	}
	defer pty.Close()
	if _, err := makeInputRaw(int(pty.Fd())); err != nil {
		t.Fatal(err)
	}
	modes, err := unix.IoctlGetTermios(int(pty.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	if modes.Lflag&(unix.ICANON|unix.ECHO|unix.ISIG) != 0 || modes.Oflag&unix.OPOST == 0 {
		t.Errorf("local modes %#x, output modes %#x; want raw input and processed output", modes.Lflag, modes.Oflag)
	}
}
