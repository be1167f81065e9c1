// Package efi reads and writes the variables of UEFI firmware, through efivarfs
// (https://docs.kernel.org/filesystems/efivarfs.html).
package efi

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// dir is where efivarfs is mounted. Tests change it.
var dir = "/sys/firmware/efi/efivars"

const (
	global = "8be4df61-93ca-11d2-aa0d-00e098032b8c" // EFI_GLOBAL_VARIABLE

	// A file of efivarfs begins with the variable's attributes.
	attributesSize = 4
	// lasting are the attributes of a variable that survives a restart, and that both firmware and Linux can use.
	lasting = 0x7

	immutable = 0x10 // FS_IMMUTABLE_FL
)

// Read returns the value of a global variable, such as "BootOrder". The error wraps fs.ErrNotExist if the variable is not set, and on a
// machine without UEFI.
func Read(name string) ([]byte, error) { return read(name, global) }

func read(name, vendor string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(dir, name+"-"+vendor))
	if err == nil && len(data) < attributesSize { // what a failed write leaves
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("read UEFI variable %s: %w", name, err)
	}
	return data[attributesSize:], nil
}

// Write sets a global variable so that it survives a restart. Empty data delete the variable. It spares the firmware's flash memory
// if the variable holds data already.
func Write(name string, data []byte) error { return update(name, global, data) }

func update(name, vendor string, data []byte) error {
	if now, err := read(name, vendor); err == nil && bytes.Equal(now, data) {
		return nil
	}
	if err := write(filepath.Join(dir, name+"-"+vendor), data); err != nil {
		return fmt.Errorf("write UEFI variable %s: %w", name, err)
	}
	return nil
}

func write(path string, data []byte) error {
	err := makeMutable(path)
	if errors.Is(err, fs.ErrNotExist) && len(data) == 0 {
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(data) == 0 {
		return os.Remove(path)
	}
	// efivarfs takes attributes and value in one write, which replaces the whole variable.
	return os.WriteFile(path, append(binary.LittleEndian.AppendUint32(nil, lasting), data...), 0o644)
}

// makeMutable clears the flag by which efivarfs guards most variables against "rm -r".
func makeMutable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil || flags&immutable == 0 {
		return nil // a file system without flags has no immutable files
	}
	return unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags&^immutable))
}

// SecureBoot reports whether the firmware has started this system with Secure Boot on.
func SecureBoot() bool {
	value, _ := Read("SecureBoot") // firmware without the variable has no Secure Boot
	return bytes.Equal(value, []byte{1})
}
