// Package selector models GRUB with images/grub.cfg: given a disk's
// files, it returns the slot that GRUB starts, what it writes back and what it prints.
//
// It is for tests that boot very many disks: those of package bootloader and the
// sweep over power cuts. The tests of pkg/build/grub compare it with real GRUB.
package selector

import (
	"crypto/sha256"

	"github.com/cairn-os/cairn/pkg/boot/slot"
)

// Disk is the disk that GRUB came from. Partitions have the names of package
// partition. Files have slash-separated paths, whose case FAT ignores. A method fails
// if the file is missing, a folder or unreadable, or has no file system around it.
type Disk interface {
	// Size returns a file's length in bytes.
	Size(partition, path string) (int64, error)
	// Head returns the first n bytes of a file, or all when it has fewer.
	Head(partition, path string, n int) ([]byte, error)
	// Sum returns the SHA-256 of a whole file. Cache it by content: kernels are
	// large, and most disks of a sweep have the same.
	Sum(partition, path string) ([sha256.Size]byte, error)
	// Write overwrites a file of CAIRN_SYS with data of the same length.
	Write(path string, data []byte) error
}

// Boot is what GRUB did.
type Boot struct {
	Slot     slot.Slot // whose kernel runs; slot.None: nothing was started
	Cmdline  string    // the slot's kernel command line
	Watchdog string    // the steps by which GRUB armed the watchdog
	Writes   []Write   // to CAIRN_SYS, in order, including failed ones
	Messages []string  // on the console
}

// Write is one overwriting of a file.
type Write struct {
	Path string
	Data []byte
}

func (b *Boot) say(text string) { b.Messages = append(b.Messages, text) }
