// Package bootargs holds the owner's settings that must be known before the kernel starts: cairn.kernel_args and
// cairn.serial_console. GRUB cannot read a config file, so each has a file of one sector on CAIRN_SYS, which images/grub.cfg reads.
// Package bootloader keeps these files up to date on a running machine.
package bootargs

import (
	"errors"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

// The files on CAIRN_SYS.
const (
	ArgumentsFile = "cairn/args.env"    // cairn.kernel_args, and how often GRUB still tries them
	ConsoleFile   = "cairn/console.env" // cairn.serial_console
	// EncryptionFile has sealed=yes on a machine whose TPM holds the data partition's key. GRUB then adds cairn.sealed to the command
	// line, and starts nothing that the TPM has failed to measure.
	EncryptionFile = "cairn/encryption.env"
)

// The values of the variable args_tries in ArgumentsFile. GRUB counts a digit down before it uses the arguments.
const (
	TriesNew  = "3"
	TriesKept = "k" // as long as a digit, so that a torn write cannot move the arguments
)

// EncodeArguments returns the content of ArgumentsFile. The tries come first: arguments that a power cut has mixed with the old ones
// are on trial, too.
func EncodeArguments(tries, args string) ([]byte, error) {
	return slot.EncodeBlock(slot.Size, slot.Variable{Name: "args_tries", Value: tries}, slot.Variable{Name: "args", Value: args})
}

// EncodeConsole returns the content of ConsoleFile.
func EncodeConsole(c config.SerialConsole) ([]byte, error) {
	return slot.EncodeBlock(slot.Size, slot.Variable{Name: "serial_console", Value: c.WithSpeed()})
}

// Of returns the keys below cairn of a config file, as far as they are valid.
func Of(file []byte) config.Cairn {
	return config.Salvage([]config.Source{{Name: "config.yaml", Data: file}}).Cairn
}

// FirstBoot returns both files by their paths, for a disk whose machine shall use c from its first boot on.
func FirstBoot(c config.Cairn) (map[string][]byte, error) {
	arguments, err1 := EncodeArguments(TriesNew, strings.Join(c.KernelArgs, " "))
	console, err2 := EncodeConsole(c.SerialConsole)
	return map[string][]byte{ArgumentsFile: arguments, ConsoleFile: console}, errors.Join(err1, err2)
}

// WithConsole returns a release's kernel command line with the consoles of c in the place of its own. It does for the CD and for
// netboot what images/grub.cfg does for a disk.
func WithConsole(line string, c config.SerialConsole) string {
	if c == "" {
		return line
	}
	words := strings.Fields(line)
	others := slices.DeleteFunc(slices.Clone(words), func(word string) bool { return strings.HasPrefix(word, "console=") })
	if len(others) == len(words) { // an ARM release, whose kernel would add the port that ACPI names
		others = append(others, "acpi=nospcr")
	}
	for _, console := range consoles(c) {
		others = append(others, "console="+console)
	}
	return strings.Join(others, " ")
}

// HasConsole reports whether a kernel command line has the consoles of c and no others. Without a setting any line does.
func HasConsole(line string, c config.SerialConsole) bool {
	return c == "" || slices.Equal(cmdline.Parse(line).All("console"), consoles(c))
}

// consoles returns the values of the kernel's parameter console. The last one becomes /dev/console.
func consoles(c config.SerialConsole) []string {
	if c.Port() == "" {
		return []string{"tty0"}
	}
	return []string{"tty0", c.WithSpeed()}
}
