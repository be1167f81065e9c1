//go:build linux

package vt

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Consoles returns the terminals on which the kernel prints, and at which a person can answer: tty1 for the screen, ttyS0 for a
// serial port. It leaves out a port that the kernel's command line names and the machine lacks. sys is where sysfs is mounted.
func Consoles(sys string) []string {
	active, _ := os.ReadFile(filepath.Join(sys, "class/tty/console/active")) // none without it
	names := strings.Fields(strings.ReplaceAll(string(active), Active.String(), First.String()))
	return slices.DeleteFunc(names, func(name string) bool { return portType(sys, name) == noChip })
}

// HasPort reports whether a serial port exists.
func HasPort(sys, name string) bool {
	kind := portType(sys, name)
	return kind != "" && kind != noChip
}

// noChip is the type of a missing serial port. A PC's kernel lists four ports in any case, and accepts each as its console.
const noChip = "0"

// portType returns "" for a terminal that is no serial port.
func portType(sys, name string) string {
	kind, _ := os.ReadFile(filepath.Join(sys, "class/tty", name, "type"))
	return strings.TrimSpace(string(kind))
}
