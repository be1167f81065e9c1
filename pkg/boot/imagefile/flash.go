package imagefile

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// chunk is the unit of reading and writing. Images and their partitions are multiples of it.
const chunk = partition.MiB

// Source is a disk image that is read once, from its beginning.
type Source struct {
	// Size is where the image's partitions end, in bytes. The backup of the table follows.
	Size int64
	// Compressed says that the file is compressed.
	Compressed bool

	file  *os.File
	r     io.Reader
	stop  func()
	head  []byte // the first chunk
	table table
}

// Open opens one of Cairn's disk images, which may be compressed by zstd.
func Open(path string) (_ *Source, err error) {
	s := &Source{head: make([]byte, chunk), stop: func() {}}
	if s.file, err = os.Open(path); err != nil {
		return nil, err
	}
	buffered := bufio.NewReader(s.file)
	s.r = buffered
	if magic, _ := buffered.Peek(4); string(magic) == "\x28\xb5\x2f\xfd" {
		z, err := zstd.NewReader(buffered)
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
		s.r, s.stop, s.Compressed = z, z.Close, true
	}
	if _, err = io.ReadFull(s.r, s.head); err == nil {
		s.table, err = readTable(bytes.NewReader(s.head))
	}
	data, ours := s.table.parts[partition.Data]
	if err != nil || !ours {
		return nil, errors.Join(fmt.Errorf("%s is not a Cairn disk image; give disk.img.zst or disk.img", path), s.Close())
	}
	s.Size = (data.start + data.size + chunk - 1) / chunk * chunk
	if s.cutShort() {
		return nil, errors.Join(fmt.Errorf("%s is cut short; download or unpack it again", path), s.Close())
	}
	return s, nil
}

// cutShort reports whether the file is known to end before the image does. Of a pipe or a compressed file only reading tells.
func (s *Source) cutShort() bool {
	info, err := s.file.Stat()
	if err != nil || s.Compressed {
		return false
	}
	return info.Mode().IsRegular() && info.Size() < s.Size
}

// Close closes the image's file.
func (s *Source) Close() error {
	s.stop()
	return s.file.Close()
}

// Progress gets the name of a step, and how many of its bytes are done.
type Progress func(step string, done, total int64)

// each calls do with the chunks after the first. It reads the image to its end, where a compressed one has its checksum.
func (s *Source) each(ctx context.Context, do func(at int64, data []byte) error) error {
	data := make([]byte, chunk)
	for at := int64(chunk); ctx.Err() == nil; at += chunk {
		n, err := io.ReadFull(s.r, data)
		complete := at >= s.Size
		if complete && errors.Is(err, io.EOF) {
			return nil
		}
		// A plain file may end within a chunk. From zstd the same error says that the checksum is missing.
		oddEnd := complete && !s.Compressed && errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !oddEnd {
			return fmt.Errorf("%s is damaged or cut short; download it again: %w", s.file.Name(), err)
		}
		if err := do(at, data[:n]); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// Unpack writes the image to a new file, with holes where it is blank.
func (s *Source) Unpack(ctx context.Context, path string, progress Progress) error {
	return atomicfile.Create(path, func(out *os.File) error { return s.unpack(ctx, out, progress) })
}

func (s *Source) unpack(ctx context.Context, out *os.File, progress Progress) error {
	if err := s.each(ctx, func(at int64, data []byte) (err error) {
		if progress("unpack", min(at, s.Size), s.Size); !blank(data) {
			_, err = out.WriteAt(data, at)
		}
		return err
	}); err != nil {
		return err
	}
	_, err := out.WriteAt(s.head, 0) // the backup of the table has given the file its length
	return err
}

// Fits returns why a machine could not start from the image on d, or nil.
func (s *Source) Fits(d *Device) error {
	switch {
	case d.Size < s.Size+chunk:
		return fmt.Errorf("%s has %.1f GB; the image needs %.1f GB", d.Name(), float64(d.Size)/1e9, float64(s.Size+chunk)/1e9)
	case d.sector != s.table.sector:
		return fmt.Errorf("%s has sectors of %d bytes, and the image of %d; disk-4k.img.zst is for 4096", d.Name(), d.sector, s.table.sector)
	}
	return nil
}

// Flash writes the image to d, and reads it back. The partition table comes last, so a disk that has it has all the rest.
func (s *Source) Flash(ctx context.Context, d *Device, progress Progress) error {
	if err := s.Fits(d); err != nil {
		return err
	}
	f := flasher{device: d}
	zeros := make([]byte, chunk)
	// Firmware would restore the old table from its backup at the end.
	if _, err := d.WriteAt(zeros, d.Size-chunk); err != nil {
		return err
	}
	if _, err := d.WriteAt(zeros, 0); err != nil {
		return err
	}
	// Two thirds of an image are the blank ends of its root partitions, which nothing reads. next is the first chunk not yet written.
	next := int64(chunk)
	err := s.each(ctx, func(at int64, data []byte) error {
		progress("write", min(at, s.Size), s.Size)
		if at > s.Size || len(data) < chunk { // the room of an image that was grown
			return nil
		}
		root, inRoot := s.rootAt(at)
		// A root's first chunk is always written, and so is the first blank one after its data.
		afterBlank := at > root.start && (next < at || f.lastBlank)
		if inRoot && afterBlank && blank(data) {
			return nil
		}
		for gap := max(next, root.start); inRoot && gap < at; gap += chunk { // it was no end
			if err := f.write(gap, zeros); err != nil {
				return err
			}
		}
		next = at + chunk
		return f.write(at, data)
	})
	if err == nil {
		err = f.verify(ctx, progress)
	}
	if err != nil {
		return err
	}
	f.written = nil
	return errors.Join(f.write(0, s.head), f.verify(ctx, func(string, int64, int64) {}))
}

// rootAt returns the root partition that holds an offset.
func (s *Source) rootAt(at int64) (extent, bool) {
	for _, name := range []string{partition.RootA, partition.RootB} {
		if e := s.table.parts[name]; e.start <= at && at < e.start+e.size {
			return e, true
		}
	}
	return extent{}, false
}

// flasher writes chunks and remembers their checksums.
type flasher struct {
	device    *Device
	written   []written
	lastBlank bool
}

type written struct {
	at  int64
	sum [sha256.Size]byte
}

func (f *flasher) write(at int64, data []byte) error {
	f.written, f.lastBlank = append(f.written, written{at, sha256.Sum256(data)}), blank(data)
	_, err := f.device.WriteAt(data, at)
	if err == nil && len(f.written)%32 == 0 { // so that the progress is the disk's
		err = f.device.flush()
	}
	return err
}

// verify reads back only when all is written: a forged card overwrites its beginning with what lies beyond its true end.
func (f *flasher) verify(ctx context.Context, progress Progress) error {
	if err := f.device.flush(); err != nil {
		return err
	}
	data := make([]byte, chunk)
	for i, w := range f.written {
		progress("verify", int64(i+1)*chunk, int64(len(f.written))*chunk)
		if _, err := f.device.ReadAt(data, w.at); err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if sha256.Sum256(data) != w.sum {
			return fmt.Errorf("%s does not keep what is written at %d MiB; use another card or disk", f.device.Name(), w.at/chunk)
		}
	}
	return nil
}

// Device is a whole disk, card or USB drive of a workstation, open for writing.
type Device struct {
	*os.File
	Size   int64  // in bytes
	Model  string // may be empty
	sector int    // in bytes
}
