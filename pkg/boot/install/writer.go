package install

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/partition/gpt"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

const mib = partition.MiB

// writer writes one disk. Both disks have their partitions at the same places.
type writer struct {
	system   *System
	disk     Disk
	from, to *os.File
	sector   int // of the disk, in bytes
	progress func(string)
}

func (s *System) open(d Disk, progress func(string)) (*writer, error) {
	// O_EXCL fails while a partition is mounted. It would also refuse our own mount, so a lock keeps other installers out.
	idle, err := os.OpenFile(d.Path(), os.O_RDONLY|os.O_EXCL, 0)
	if err == nil {
		err = idle.Close()
	}
	w := &writer{system: s, disk: d, progress: progress}
	if err == nil {
		w.to, err = os.OpenFile(d.Path(), os.O_RDWR, 0)
	}
	if err == nil {
		err = unix.Flock(int(w.to.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	if errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("%s is in use: it is mounted, or another installation writes it", d.Path())
	}
	if err == nil {
		w.sector, err = blockdev.SectorSize(w.to)
	}
	if err == nil {
		w.from, err = os.Open("/dev/" + s.disk)
	}
	if err != nil {
		_ = w.close()
		return nil, err
	}
	return w, nil
}

func (w *writer) close() error { return errors.Join(w.from.Close(), w.to.Close()) }

func (w *writer) partition(name string) partition.Partition {
	p, _ := partition.Find(w.system.table, name) // of size 0 if this architecture has none
	return p
}

func (w *writer) ofSlot(s slot.Slot) (boot, root partition.Partition) {
	if s == slot.A {
		return w.partition(partition.BootA), w.partition(partition.RootA)
	}
	return w.partition(partition.BootB), w.partition(partition.RootB)
}

// incomplete returns a boot sector that has a BIOS print a message, and go on to its next disk.
func incomplete() []byte {
	sector := make([]byte, 512)
	n := copy(sector, []byte{
		0x31, 0xc0, 0x8e, 0xd8, 0xbe, 0x1a, 0x7c, 0xfc, // xor ax,ax; mov ds,ax; mov si,text; cld
		0xac, 0x08, 0xc0, 0x74, 0x09, // next: lodsb; or al,al; jz done
		0xb4, 0x0e, 0xbb, 0x07, 0x00, 0xcd, 0x10, 0xeb, 0xf2, // mov ah,0xe; mov bx,7; int 0x10; jmp next
		0xcd, 0x18, 0xeb, 0xfe, // done: int 0x18; jmp $
	})
	copy(sector[n:], "cairn: installation incomplete. Start from the USB drive again.\r\n")
	sector[510], sector[511] = 0x55, 0xaa
	return sector
}

// erase makes the disk one of Cairn's with two empty slots. The partition table comes last: a disk that has it has all of this.
func (w *writer) erase(ctx context.Context) error {
	w.progress("erase " + w.disk.Path())
	a, _ := w.ofSlot(slot.A)
	b, _ := w.ofSlot(slot.B)
	// The backup of the old table goes first: firmware would restore the table from it.
	err := errors.Join(w.put(make([]byte, mib), w.disk.Size-mib), w.put(append(incomplete(), make([]byte, mib-512)...), 0))
	for _, p := range []partition.Partition{a, b} {
		err = errors.Join(err, w.put(make([]byte, mib), p.Start))
	}
	if err == nil {
		err = w.writeSelector(ctx)
	}
	if err != nil {
		return err
	}
	if err := w.makeData(ctx, w.partition(partition.Data).Start); err != nil {
		return err
	}
	table := &gpt.Table{LogicalSectorSize: w.sector, PhysicalSectorSize: w.sector, ProtectiveMBR: true} // it generates the GUIDs
	for _, p := range w.system.table {
		table.Partitions = append(table.Partitions, &gpt.Partition{
			Index: p.Number, Name: p.Name, Type: gpt.Type(p.Type),
			Start: uint64(p.Start) / uint64(w.sector), End: uint64(p.Start+p.Size)/uint64(w.sector) - 1, Size: uint64(p.Size),
		})
	}
	storage, err := file.New(w.to, false).Writable()
	if err == nil {
		err = errors.Join(w.to.Sync(), table.Write(storage, w.disk.Size))
	}
	if err != nil {
		return fmt.Errorf("write the partition table: %w", err)
	}
	return errors.Join(w.writeBootSector(), blockdev.Reread(w.to))
}

// makeData makes a small file system for the data at an offset of the disk, with further options of mke2fs(8).
func (w *writer) makeData(ctx context.Context, offset int64, options ...string) error {
	w.progress("make the data partition")
	args := slices.Concat(partition.DataOptions(fmt.Sprint("offset=", offset)), options, []string{w.disk.Path(), fmt.Sprint(w.partition(partition.Data).Size/1024, "k")})
	mke2fs := exec.CommandContext(ctx, "/usr/sbin/mke2fs", args...)
	mke2fs.Env = []string{"MKE2FS_CONFIG=/dev/null"}
	if out, err := mke2fs.CombinedOutput(); err != nil {
		return fmt.Errorf("mke2fs: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// carry grows the disk's data partition, and copies the folder from to the path to on it.
func (w *writer) carry(ctx context.Context, to, from, name string) error {
	data, err := w.disk.partition(partition.Data)
	if err == nil {
		_, err = blockdev.GrowDevice(data)
	}
	if err != nil {
		return err
	}
	return withMounted(data.Path(), "ext4", 0, func(dir string) error {
		if out, err := exec.CommandContext(ctx, "/usr/sbin/resize2fs", data.Path()).CombinedOutput(); err != nil {
			return fmt.Errorf("resize2fs: %w: %s", err, bytes.TrimSpace(out))
		}
		return copyTree(ctx, filepath.Join(dir, to), from, name, w.progress)
	})
}

// repair makes sure that a disk of Cairn's can start, without touching its slots and its data.
func (w *writer) repair() error {
	table, err := blockdev.ReadDisk(w.disk.Name)
	if err != nil {
		return fmt.Errorf("%s may hold Cairn's data, but its partition table cannot be read; --erase erases it: %w", w.disk.Path(), err)
	}
	for _, want := range w.system.table {
		if !slices.ContainsFunc(table.Partitions, func(p blockdev.Partition) bool { return p.Name == want.Name && p.Start == want.Start }) {
			return fmt.Errorf("%s holds a Cairn for another kind of machine; --erase replaces it, and its data", w.disk.Path())
		}
	}
	if table.Damaged {
		if _, err := blockdev.RepairDisk(w.disk.Name, table.Partitions[0].UUID); err != nil {
			return err
		}
	}
	if err := withSystem(w.disk, unix.MS_RDONLY, func(dir string) error { _, err := os.Stat(dir + "/cairn"); return err }); err != nil {
		return fmt.Errorf("%s of %s cannot be read, so its seed cannot be kept; repair it with fsck.fat, or give --erase: %w", partition.System, w.disk.Path(), err)
	}
	return w.writeBootSector()
}

// writeSelector copies GRUB with its files, and the seed.
func (w *writer) writeSelector(ctx context.Context) error {
	for _, name := range []string{partition.BIOS, partition.System} {
		if p := w.partition(name); p.Size > 0 {
			if err := w.copy(ctx, name, w.from, p.Start, p.Start, p.Size); err != nil {
				return err
			}
		}
	}
	return nil
}

// eraseDeleted overwrites what writeSelector has copied of deleted files, such as the seeds and recovery keys of other machines.
func (w *writer) eraseDeleted() error {
	system, err := w.disk.partition(partition.System)
	if err != nil {
		return err
	}
	return blockdev.ZeroUnusedFAT(system.Path())
}

// writeBootSector copies the code for a BIOS, and the MBR's entries if they are those for a Raspberry Pi. It passes on the active flag
// that an owner has set for an old BIOS. It never sets that by itself, because some UEFIs refuse such a disk.
func (w *writer) writeBootSector() error {
	own := make([]byte, 512)
	if _, err := w.from.ReadAt(own, 0); err != nil {
		return err
	}
	if own[mbrEntries+4] != mbrProtective && w.sector == 512 {
		return w.put(own, 0)
	}
	if own[mbrEntries] == mbrActive {
		if err := w.put([]byte{mbrActive}, mbrEntries); err != nil {
			return err
		}
	}
	return w.put(own[:mbrCode], 0)
}

// holdsSystem reports whether a slot may boot. An installation or upgrade that was cut leaves the start of its boot partition blank.
func (w *writer) holdsSystem(s slot.Slot) bool {
	boot, _ := w.ofSlot(s)
	content, err := blockdev.Probe(io.NewSectionReader(w.to, boot.Start, mib))
	return err != nil || content != blockdev.Blank
}

// writeSlot copies the running slot. The start of the boot partition is blank until all else is on the disk.
func (w *writer) writeSlot(ctx context.Context, s slot.Slot) error {
	ownBoot, ownRoot := w.ofSlot(w.system.slot)
	boot, root := w.ofSlot(s)
	verified, err := os.Open(w.system.root) // so that a damaged USB drive fails here
	if err != nil {
		return err
	}
	defer verified.Close()
	size, err := verified.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	tree := partition.TreeSize(size)
	name := "slot " + strings.ToLower(string(s))
	for _, step := range []func() error{
		func() error { return w.put(make([]byte, mib), boot.Start) },
		func() error { return w.copy(ctx, name+": root", verified, 0, root.Start, size) },
		func() error { return w.copy(ctx, "", w.from, ownRoot.Start+size, root.Start+size, tree) },
		func() error {
			return w.copy(ctx, name+": kernel", w.from, ownBoot.Start+mib, boot.Start+mib, boot.Size-mib)
		},
		func() error { return w.copy(ctx, "", w.from, ownBoot.Start, boot.Start, mib) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// put writes data and flushes it.
func (w *writer) put(data []byte, at int64) error {
	_, err := w.to.WriteAt(data, at)
	return errors.Join(err, w.to.Sync())
}

// copy copies size bytes from a place of source to one of the disk. It flushes each piece, and reads it back from the disk. It
// reports its progress unless name is "".
func (w *writer) copy(ctx context.Context, name string, source *os.File, from, to, size int64) error {
	const piece = 8 * mib
	want, got := make([]byte, piece), make([]byte, piece)
	var said time.Time
	for done := int64(0); done < size; done += piece {
		if name != "" && time.Since(said) > 3*time.Second {
			w.progress(fmt.Sprintf("write %s: %d of %d MiB", name, done/mib, size/mib))
			said = time.Now()
		}
		n := min(piece, size-done)
		if err := errors.Join(ctx.Err(), readPast(source, want[:n], from+done)); err != nil {
			return fmt.Errorf("read the running system: %w", err)
		}
		if err := errors.Join(w.put(want[:n], to+done), readPast(w.to, got[:n], to+done)); err != nil {
			return err
		}
		if !bytes.Equal(want[:n], got[:n]) {
			return fmt.Errorf("%s does not keep what is written at %d MiB; replace the disk", w.disk.Path(), (to+done)/mib)
		}
	}
	return nil
}

// readPast reads past the kernel's cache.
func readPast(f *os.File, data []byte, at int64) error {
	if err := unix.Fadvise(int(f.Fd()), at, int64(len(data)), unix.FADV_DONTNEED); err != nil {
		return err
	}
	_, err := f.ReadAt(data, at)
	return err
}
