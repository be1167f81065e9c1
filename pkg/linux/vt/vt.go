//go:build linux

// Package vt draws text on the kernel's virtual terminals, and chooses which of them the display shows. See console_codes(4) and
// ioctl_console(2).
package vt

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Terminal is the number of a virtual terminal.
type Terminal int

// The terminals.
const (
	Active Terminal = 0 // whichever the display shows
	First  Terminal = 1
	Second Terminal = 2
)

// Requests of linux/vt.h and linux/tiocl.h.
const (
	vtActivate      = 0x5606
	setKmsgRedirect = 11
	getKmsgRedirect = 17
)

// writeTimeout bounds a write, because a terminal may be stopped, and nobody may listen at a serial port.
const writeTimeout = 5 * time.Second

// String returns the name of the terminal's device.
func (t Terminal) String() string { return fmt.Sprint("tty", int(t)) }

// HasDisplay reports whether the virtual terminals appear on a display. Without a graphics card or a frame buffer, the kernel has
// only a dummy driver for them. sys is where sysfs is mounted.
func HasDisplay(sys string) bool {
	drivers, _ := filepath.Glob(filepath.Join(sys, "class/vtconsole/*/name")) // the pattern is valid
	for _, file := range drivers {
		if name, err := os.ReadFile(file); err == nil && !strings.Contains(string(name), "dummy device") {
			return true
		}
	}
	return false
}

// Draw clears the terminal and writes text to it.
func (t Terminal) Draw(text string) error {
	return Write(t.String(), "\x1b[0m\x1b[H\x1b[J"+text)
}

// Write writes text to the terminal or serial port with that name. It does not keep the device open, so keys have no effect there.
func Write(name, text string) error {
	f, err := open(name)
	if err != nil {
		return err
	}
	_ = f.SetWriteDeadline(time.Now().Add(writeTimeout)) // a device without deadlines does not block
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// ShowOnce switches the display to t, and sends the kernel's messages to the first terminal: otherwise they follow the display. It
// does nothing if that was done before in this boot, because a person may have switched to another terminal since.
func (t Terminal) ShowOnce() error {
	f, err := open(t.String())
	if err != nil {
		return err
	}
	defer f.Close()
	redirect := [2]byte{getKmsgRedirect}
	if err := tioclinux(f, &redirect); err != nil {
		return fmt.Errorf("ask where the kernel's messages go: %w", err)
	}
	if Terminal(redirect[0]) == First {
		return nil
	}
	if err := tioclinux(f, &[2]byte{setKmsgRedirect, byte(First)}); err != nil {
		return fmt.Errorf("send the kernel's messages to %s: %w", First, err)
	}
	if err := unix.IoctlSetInt(int(f.Fd()), vtActivate, int(t)); err != nil {
		return fmt.Errorf("switch to %s: %w", t, err)
	}
	return nil
}

func open(name string) (*os.File, error) {
	return os.OpenFile("/dev/"+name, os.O_WRONLY|unix.O_NOCTTY|unix.O_NONBLOCK, 0)
}

// tioclinux makes the request in the first byte, with the argument in the second. An answer replaces the first.
func tioclinux(f *os.File, request *[2]byte) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), unix.TIOCLINUX, uintptr(unsafe.Pointer(request))); errno != 0 {
		return errno
	}
	return nil
}
