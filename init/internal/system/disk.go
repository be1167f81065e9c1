package system

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/init/internal/entry"
	"github.com/cairn-os/cairn/init/internal/trial"
	"github.com/cairn-os/cairn/init/internal/unlock"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/reaper"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// findBootDisk finds the disk that early init booted from and its data partition, and mounts the boot selector's partition.
func (m *machine) findBootDisk(ctx context.Context) error {
	e, err := entry.Parse(m.opt.Line)
	if err != nil {
		return err
	}
	disk, err := blockdev.DiskUnder("/")
	if err != nil {
		return err
	}
	devices, err := blockdev.List()
	if err != nil {
		return err
	}
	m.slot.setLive(live.Is(disk))
	m.data.disk, m.data.copied = disk, len(blockdev.DisksOf(devices, e.BootPart)) > 1
	if m.data.partition, err = blockdev.ByName(devices, disk, partition.Data); err != nil {
		return err
	}
	if _, netbooted := m.opt.Line.Get("cairn.install.cluster_ca"); netbooted {
		m.data.findDataDisk(ctx)
	}
	m.data.device = m.data.partition
	system, err := blockdev.ByName(devices, disk, partition.System)
	if err != nil {
		return err
	}
	err = mount.Mount{Source: system.Path(), Target: layout.SystemMount, Type: "vfat", Flags: unix.MS_RDONLY | noSuid | noDev | noExec,
		Data: "umask=0077"}.Apply("/")
	if err != nil {
		// The machine works without seed configuration and slot state: it uses its last good configuration.
		m.log.Printf("the boot selector's partition cannot be read: %v", err)
		m.seedErr = err
		// cairnd must not find an empty folder, where it would write a slot state that GRUB never sees.
		if err := os.Remove(layout.SystemMount); err != nil && !errors.Is(err, fs.ErrNotExist) {
			m.log.Print(err)
		}
		return nil
	}
	m.slot.begin(trial.At(layout.SystemMount))
	return nil
}

// lateDiskWait is how long a usual disk or CD drive on USB or SATA takes to appear.
const lateDiskWait = 5 * time.Second

// isDataDisk reports whether d holds the data of a diskless machine.
func isDataDisk(d blockdev.Device) bool {
	if d.Number != 0 || d.Virtual || d.Size == 0 {
		return false
	}
	f, err := os.Open(d.Path())
	if err != nil {
		return false
	}
	defer f.Close()
	label, _ := blockdev.Ext4Label(f)
	return label == partition.LiveData
}

// findSlot is for a container with slots. The program that started it has chosen the slot and mounted the boot selector's
// files where a machine has them.
func (m *machine) findSlot(context.Context) error {
	m.slot.begin(trial.At(layout.SystemMount))
	return nil
}

// dataPartition is CAIRN_DATA.
type dataPartition struct {
	*commands
	disk      string // that it is on: "vda"
	partition blockdev.Device
	device    blockdev.Device // with the file system: the partition, or dm-crypt above it
	copied    bool            // another disk holds the same image
	errors    diskErrors

	unlocked     unlock.Result
	sealed       atomic.Bool // the key is sealed to the configured kernel command line, or needs no TPM
	notEncrypted error       // why the partition is in clear although the seed asks for encryption
	inMemory     bool        // /var is memory because of that
}

// findDataDisk looks for the data disk of a machine that started from the network. If it finds none, the machine enrolls, and by then
// its list of disks is complete.
func (d *dataPartition) findDataDisk(ctx context.Context) {
	wait := max(lateDiskWait, blockdev.SettleTime())
	d.log.Printf("waiting up to %s for a data disk", wait)
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err := retry.Poll(ctx, 250*time.Millisecond, func(context.Context) bool {
		all, _ := blockdev.List()
		i := slices.IndexFunc(all, isDataDisk)
		if i >= 0 {
			d.partition = all[i]
		}
		return i >= 0
	})
	if err != nil {
		d.log.Print("no data disk: the data are in memory")
	}
}

// mount grows the partition to the disk's end, checks and mounts its file system and grows that as well. An earlier boot
// may have done any of these steps, or a power cut interrupted it. It never makes a file system: see package partition.
func (d *dataPartition) mount(ctx context.Context) error {
	if d.partition.Number == 0 {
		d.log.Printf("the data are on %s", d.partition.Path())
	} else if grown, err := blockdev.GrowDevice(d.partition); err != nil {
		d.log.Printf("%v; going on with the size it has", err)
	} else if grown {
		d.log.Printf("%s was grown to the end of /dev/%s", partition.Data, d.disk)
	}
	if d.encrypted() { // its key is sealed to the GUIDs that it has
		if err := d.decrypt(ctx, d.unlocked.Key, d.unlocked.By); err != nil {
			return err
		}
	} else if err := d.renew(); err != nil {
		d.log.Print(err)
	}
	if d.unlocked.Unformatted {
		return nil
	}
	return d.mountAndGrow(ctx)
}

func (d *dataPartition) mountAndGrow(ctx context.Context) error {
	if err := d.mountAt(ctx, "/var"); err != nil {
		return err
	}
	if err := d.growFileSystem(ctx); err != nil {
		d.log.Printf("%s keeps the size it has: %v", partition.Data, err)
	}
	return nil
}

// sibling returns another partition of the disk.
func (d *dataPartition) sibling(name string) (blockdev.Device, error) {
	devices, err := blockdev.List()
	if err != nil {
		return blockdev.Device{}, err
	}
	return blockdev.ByName(devices, d.disk, name)
}

// unpackImages moves the container images that a workstation has parked in slot b to the data partition. After a power cut the next
// boot does it again.
func (d *dataPartition) unpackImages(ctx context.Context) error {
	if err := d.unpackParked(ctx); err != nil {
		return err
	}
	return d.eraseParked()
}

// parked returns the path of the partition with the parked images, or "" if there are none.
func (d *dataPartition) parked() (string, error) {
	slot, err := d.sibling(partition.RootB)
	if err != nil {
		return "", err
	}
	f, err := os.Open(slot.Path())
	if err != nil {
		return "", err
	}
	defer f.Close()
	head := make([]byte, len(partition.Parked)+1)
	if _, err := f.ReadAt(head, 0); err != nil || string(head) != partition.Parked+"\x00" {
		return "", err
	}
	return slot.Path(), nil
}

func (d *dataPartition) unpackParked(ctx context.Context) error {
	path, err := d.parked()
	if path == "" {
		return err
	}
	d.log.Print("unpacking container images")
	if err := d.run(ctx, "/usr/bin/tar", "-xf", path, "-C", layout.StateDir, strings.TrimSuffix(partition.Parked, "/")); err != nil {
		return fmt.Errorf("the container images may need a larger disk: %w", err)
	}
	unix.Sync()
	return nil
}

func (d *dataPartition) eraseParked() error {
	path, err := d.parked()
	if path == "" {
		return err
	}
	return os.WriteFile(path, make([]byte, 4096), 0) // closing a disk flushes it
}

// renew gives the partitions by which the next start finds this disk GUIDs of their own. Then another disk with the same image is not
// taken for this one. While there is another one, the start needs the common GUIDs to see both, and to choose the one in use.
func (d *dataPartition) renew() error {
	if d.copied {
		return nil
	}
	_, err := blockdev.RenewDisk(d.disk, partition.BootANumber, partition.BootBNumber)
	return err
}

// mountAt checks the file system and mounts it at target.
func (d *dataPartition) mountAt(ctx context.Context, target string) error {
	content, failed, err := probe(d.device.Path())
	if err != nil {
		return err
	}
	if content != blockdev.Ext4 {
		return fmt.Errorf("%s (%s) holds no ext4 file system: %s", partition.Data, d.device.Path(), content)
	}
	if err := d.check(ctx); err != nil {
		return err
	}
	d.errors.repaired = failed
	return d.fileSystem(target).Apply("/")
}

// fileSystem returns the mount of the data partition at target.
//
//   - commit: the kernel writes metadata every 15 s, not 5, which spares flash. The store syncs its own data.
//   - resuid: a user that does not exist. The kernel reserves a part of the file system for that user, in place of root, and for
//     processes with CAP_SYS_RESOURCE. Cairn's processes have it, pods do not, so a pod cannot take the last of the disk.
func (d *dataPartition) fileSystem(target string) mount.Mount {
	return mount.Mount{Source: d.device.Path(), Target: target, Type: "ext4", Flags: noSuid | noDev | unix.MS_NOATIME,
		Data: "errors=remount-ro,commit=15,resuid=4294967294"}
}

// probe returns what the partition at path contains, and whether the kernel has found an error in its file system.
func probe(path string) (content blockdev.Content, failed bool, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", false, err
	}
	defer f.Close()
	if content, err = blockdev.Probe(f); err == nil && content == blockdev.Ext4 {
		failed, err = blockdev.Ext4Failed(f)
	}
	return content, failed, err
}

// check has e2fsck repair what is safe to repair. If that is not enough, e2fsck repairs everything: nobody is there to
// answer its questions, and a shop prefers a file in lost+found to a dead machine.
func (d *dataPartition) check(ctx context.Context) error {
	err := d.run(ctx, "/usr/sbin/e2fsck", "-p", d.device.Path())
	var failed *reaper.ExitError
	if !errors.As(err, &failed) {
		return err
	}
	switch verdict := fsckVerdict(failed.Exit); verdict {
	case fsckFixed:
		d.log.Printf("the data partition was repaired: %v", err)
		return nil
	case fsckUnfixed:
		d.log.Printf("the data partition is damaged; repairing all of it: %v", err)
		err := d.run(ctx, "/usr/sbin/e2fsck", "-y", d.device.Path())
		if errors.As(err, &failed) && fsckVerdict(failed.Exit) == fsckFixed {
			d.log.Printf("the data partition was repaired; look for lost files in /var/lost+found: %v", err)
			return nil
		}
		return err
	}
	return err
}

type verdict int

const (
	fsckFailed verdict = iota
	fsckFixed
	fsckUnfixed
)

// fsckVerdict reads the exit code of e2fsck(8), which is a sum of flags.
func fsckVerdict(e reaper.Exit) verdict {
	switch {
	case e.Signal != 0, e.Code&^7 != 0: // killed, or an operational error, usage, cancelled, library
		return fsckFailed
	case e.Code&4 != 0:
		return fsckUnfixed
	}
	return fsckFixed // 1: corrected; 2: and reboot, which matters only for a mounted root
}

// growFileSystem grows the mounted file system if its partition is larger by a megabyte or more.
func (d *dataPartition) growFileSystem(ctx context.Context) error {
	f, err := os.Open(d.device.Path())
	if err != nil {
		return err
	}
	defer f.Close()
	have, err := blockdev.Ext4Size(f)
	if err != nil {
		return err
	}
	room, err := f.Seek(0, 2)
	if err != nil {
		return err
	}
	if room-have < partition.MiB {
		return nil
	}
	return d.run(ctx, "/usr/sbin/resize2fs", d.device.Path())
}
