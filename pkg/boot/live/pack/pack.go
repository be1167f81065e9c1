// Package pack writes a disk image as the initramfs from which package live runs it.
package pack

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/u-root/u-root/pkg/cpio"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/live"
)

// most is the size of the largest piece, in bytes. Init holds one piece twice.
const most = 16 << 20

// Piece is a part of a disk.
type Piece struct {
	Offset int64 // on the disk, in bytes
	Data   *io.SectionReader
}

// Pieces returns the parts of disk between two offsets that are not blank. The offsets must be multiples of 64 KiB.
func Pieces(disk io.ReaderAt, from, to int64) (all []Piece, err error) {
	const block = 64 << 10
	data, blank := make([]byte, block), make([]byte, block)
	start := from
	for at := from; at <= to; at += block {
		used := false
		if at < to {
			if _, err := disk.ReadAt(data, at); err != nil {
				return nil, err
			}
			used = !bytes.Equal(data, blank)
		}
		if at > start && (!used || at-start == most) {
			all, start = append(all, Piece{start, io.NewSectionReader(disk, start, at-start)}), at
		}
		if !used {
			start = at + block
		}
	}
	return all, nil
}

// Split returns the pieces of data, which lie at an offset of the disk.
func Split(offset int64, data *io.SectionReader) (all []Piece) {
	for at := int64(0); at < data.Size(); at += most {
		all = append(all, Piece{offset + at, io.NewSectionReader(data, at, min(most, data.Size()-at))})
	}
	return all
}

// File writes the initramfs of the disk image at the path disk to the path out.
func File(out, disk string) error {
	in, err := os.Open(disk)
	if err != nil {
		return err
	}
	defer in.Close()
	size, err := in.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	pieces, err := Pieces(in, 0, size)
	if err != nil {
		return err
	}
	f, err := os.Create(out)
	if err != nil {
		return err
	}
	return errors.Join(Write(f, pieces), f.Close())
}

// Size returns how many bytes Write writes.
func Size(pieces []Piece) int64 {
	const header = 110
	record := func(name string, size int64) int64 { return (header+int64(len(name))+1+3)&^3 + (size+3)&^3 }
	size := record(live.Dir, 0) + record(cpio.Trailer, 0)
	for _, p := range pieces {
		size += record(p.name(), p.Data.Size())
	}
	return size
}

func (p Piece) name() string { return fmt.Sprint(live.Dir, "/", p.Offset) }

// Write writes pieces as an initramfs: a cpio archive of the format newc.
func Write(w io.Writer, pieces []Piece) error {
	records := []cpio.Record{cpio.Directory(live.Dir, 0o700)}
	for _, p := range pieces {
		info := cpio.Info{Name: p.name(), Mode: unix.S_IFREG | 0o600, NLink: 1, FileSize: uint64(p.Data.Size())}
		records = append(records, cpio.Record{Info: info, ReaderAt: p.Data})
	}
	out := cpio.Newc.Writer(w)
	if err := cpio.WriteRecords(out, records); err != nil {
		return err
	}
	return cpio.WriteTrailer(out)
}

// Read returns the pieces of an initramfs that Write made.
func Read(initramfs io.ReaderAt) (all []Piece, err error) {
	err = cpio.ForEachRecord(cpio.Newc.Reader(initramfs), func(r cpio.Record) error {
		if r.Name == live.Dir {
			return nil
		}
		offset, err := strconv.ParseInt(strings.TrimPrefix(r.Name, live.Dir+"/"), 10, 64)
		all = append(all, Piece{offset, io.NewSectionReader(r, 0, int64(r.FileSize))})
		return err
	})
	return all, err
}

// Disk is the disk that pieces come from. It is blank between them, and has no end.
type Disk []Piece

// ReadAt implements io.ReaderAt.
func (d Disk) ReadAt(data []byte, offset int64) (int, error) {
	clear(data)
	for _, p := range d {
		from, to := max(offset, p.Offset), min(offset+int64(len(data)), p.Offset+p.Data.Size())
		if from >= to {
			continue
		}
		if n, err := p.Data.ReadAt(data[from-offset:to-offset], from-p.Offset); int64(n) < to-from {
			return 0, err
		}
	}
	return len(data), nil
}
