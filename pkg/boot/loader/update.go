package loader

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Update replaces the installed loader.
type Update struct {
	Disk bootloader.Dir // CAIRN_SYS
	// Next must come from a verified release, never from a FAT: whoever held the disk can have written that.
	Next        Files
	Certificate []byte // of the key that signed Next's GRUB, in DER
	// Trust is nil if Secure Boot is off.
	Trust *Trust
	// Before, unless it is nil, runs when Next is whole in the spare folder, and before the exchange. Its error stops the update.
	// Disk is not locked meanwhile.
	Before func(next Files) error
}

// Run installs u.Next unless it is installed, and reports whether it did. A machine that is up to date writes nothing. After a power
// cut, call it again. It returns ErrOlder if the installed loader has security fixes that u.Next lacks.
func (u Update) Run() (renewed bool, err error) {
	var installed Files
	err = u.Disk.Do(false, func() (err error) {
		installed, err = Installed(u.Disk.Path)
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // without one, the firmware has started a slot's copy
		return false, err
	}
	if installed.ID() == u.Next.ID() {
		return false, u.keepCertificate()
	}
	if err := u.check(installed); err != nil {
		return false, err
	}
	if err := u.Disk.Do(true, func() error { return u.stage(installed) }); err != nil {
		return false, fmt.Errorf("write the new boot loader to %s: %w", SpareDir, err)
	}
	if u.Before != nil {
		if err := u.Before(u.Next); err != nil {
			return false, err
		}
	}
	if err := u.Disk.Do(true, func() error { return exchange(u.Disk.Path) }); err != nil {
		return false, err
	}
	return true, u.keepCertificate()
}

// stage fills the spare folder with u.Next. It leaves files alone that are right already.
func (u Update) stage(installed Files) error {
	spare := filepath.Join(u.Disk.Path, SpareDir)
	if previous, err := Previous(u.Disk.Path); err == nil && previous.ID() == installed.ID() {
		if err := abandon(spare); err != nil {
			return err
		}
	}
	for _, dir := range []string{Dir, SpareDir} { // either may be lost, and abandon takes the spare one away
		if err := makeDir(u.Disk.Path, dir); err != nil {
			return err
		}
	}
	for _, file := range u.Next.list() {
		path := filepath.Join(spare, file.name)
		if holds(path, *file.data) {
			continue
		}
		if err := replace(path, *file.data); err != nil {
			return err
		}
		if !holds(path, *file.data) {
			return fmt.Errorf("%s: %w", path, bootloader.ErrReadBack)
		}
	}
	return nil
}

// abandon renames a spare folder that may be the installed one under a second name. That is what a power cut leaves if Linux has
// written the sector between the two halves of an exchange. Writing to it or removing it would destroy the installed loader.
func abandon(spare string) error {
	parent := filepath.Dir(spare)
	entries, err := os.ReadDir(parent)
	if err != nil {
		return err
	}
	if err := os.Rename(spare, filepath.Join(parent, fmt.Sprint("LOST", len(entries)))); err != nil {
		return err
	}
	return atomicfile.SyncDir(parent)
}

// makeDir makes a folder below sysDir unless it exists.
func makeDir(sysDir, dir string) error {
	path := filepath.Join(sysDir, dir)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return err
	}
	// Flushing any folder writes the allocation table. It must be on the disk before the new folder's entry is.
	return errors.Join(atomicfile.SyncDir(sysDir), atomicfile.SyncDir(filepath.Dir(path)))
}

// holds reports whether the file at path has data on the disk, not only in the page cache.
func holds(path string, data []byte) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		return false
	}
	found, err := os.ReadFile(path)
	return err == nil && bytes.Equal(found, data)
}

// replace writes a file so that a power cut harms no other. FAT has no journal and nobody checks CAIRN_SYS, so a folder must never
// name clusters that the allocation table calls free. Flushing a folder writes the table, but not the new size of a file in it.
func replace(path string, data []byte) error {
	dir := filepath.Dir(path)
	if err := bootloader.RemoveAll(path); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, atomicfile.SyncDir(dir), f.Sync(), f.Close())
}

// keepCertificate makes CertificateFile that of the installed GRUB, which is u.Next's.
func (u Update) keepCertificate() error {
	path := filepath.Join(u.Disk.Path, CertificateFile)
	if found, err := os.ReadFile(path); err == nil && bytes.Equal(found, u.Certificate) {
		return nil
	}
	if err := u.Disk.Do(true, func() error { return replace(path, u.Certificate) }); err != nil {
		return fmt.Errorf("write %s: %w", CertificateFile, err)
	}
	return nil
}
