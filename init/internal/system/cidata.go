package system

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/nocloud"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// readCIData copies the files of a volume labelled cidata to the data partition, if sources.Claim admits its drive. The copy stays if
// the volume is gone or cannot be read. A system in memory reads none: it cannot remember who has configured it.
func (m *machine) readCIData(ctx context.Context) error {
	all, _, err := sources.Find("/", m.opt.Line)
	claim := sources.ClaimOf("/", all)
	claim.Seeded = claim.Seeded || err != nil || m.seedErr != nil
	virtual := isVirtual()
	if live.Is(m.data.disk) || !claim.Admits(sources.Drive{Hypervisor: virtual, ReadOnly: true}) {
		return nil
	}
	var found []volume
	ctx, cancel := context.WithTimeout(ctx, lateDiskWait)
	defer cancel()
	_ = retry.Poll(ctx, 250*time.Millisecond, func(context.Context) bool { // most machines have no such volume
		pending := cdDrivePending()
		found = m.findVolumes(virtual)
		return len(found) > 0 || (claim.Seeded || claim.Copied) && !pending
	})
	found = slices.DeleteFunc(found, func(v volume) bool {
		if !claim.Admits(v.drive) {
			m.log.Printf("cidata: %s is not read: this machine is configured already; see `cairnctl help vm`", v.path)
		}
		return !claim.Admits(v.drive)
	})
	if len(found) == 0 {
		if !claim.Seeded && !claim.Copied {
			m.log.Print("cidata: no drive gives this machine a configuration; see `cairnctl help vm`")
		}
		return nil
	}
	if len(found) > 1 {
		m.log.Printf("warning: cidata: %s and %s both have this label, so none is read; remove one", found[0].path, found[1].path)
		return nil
	}
	files, err := found[0].read()
	if namesCD(all) { // readDataSources keeps it, as a later source
		delete(files, nocloud.UserData)
	}
	if err != nil {
		m.log.Printf("warning: cidata: %s is not read: %v", found[0].path, err)
		return nil
	}
	changed, err := keepFiles(sources.VolumeCopy, files)
	if changed {
		m.log.Printf("cidata: the files of %s are kept in %s", found[0].path, sources.VolumeCopy)
	}
	return err
}

// namesCD reports whether cairn.data_sources names the CD. A CD cannot ask for itself.
func namesCD(all []config.Source) bool {
	own := slices.DeleteFunc(slices.Clone(all), func(s config.Source) bool { return s.Name == sources.UserData || sources.FromVolume("/", s.Name) })
	return slices.Contains(config.Salvage(own).Cairn.DataSources, config.DataCD)
}

// isVirtual reports whether a hypervisor runs this machine. ARM has no flag for that.
func isVirtual() bool {
	cpu, _ := os.ReadFile("/proc/cpuinfo")                  // without it, the machine counts as real
	virtio, _ := filepath.Glob("/sys/bus/virtio/devices/*") // the pattern is right
	return len(virtio) > 0 || slices.Contains(strings.Fields(string(cpu)), "hypervisor")
}

// cdDrivePending reports whether the kernel has found a CD drive whose driver is still being loaded.
func cdDrivePending() bool {
	types, _ := filepath.Glob("/sys/bus/scsi/devices/*/type") // the pattern is right
	return slices.ContainsFunc(types, func(path string) bool {
		const cdROM = "5\n"
		typ, _ := os.ReadFile(path) // it may be gone
		disks, _ := os.ReadDir(filepath.Join(filepath.Dir(path), "block"))
		return string(typ) == cdROM && len(disks) == 0
	})
}

// volume is a file system with the label cidata.
type volume struct {
	path, fsType string
	drive        sources.Drive
}

func (m *machine) findVolumes(virtual bool) (found []volume) {
	all, _ := blockdev.Scan("/sys") // the boot disk was found that way
	for _, d := range all {
		if d.Virtual || d.Disk == m.data.disk || d.Size == 0 {
			continue
		}
		f, err := os.OpenFile(d.Path(), os.O_RDONLY|unix.O_NONBLOCK, 0) // so that a CD drive leaves its tray alone
		if err != nil {
			continue
		}
		label, fsType := blockdev.VolumeLabel(f)
		f.Close()
		if !strings.EqualFold(label, nocloud.Label) {
			continue
		}
		bus, err := os.Readlink("/sys/block/" + d.Disk)
		readOnly, _ := os.ReadFile("/sys/block/" + d.Disk + "/ro") // without it, the disk counts as writable
		found = append(found, volume{d.Path(), fsType, sources.Drive{
			Hypervisor: virtual && err == nil && !strings.Contains(bus, "/usb"),
			ReadOnly:   string(readOnly) == "1\n" || strings.HasPrefix(d.Disk, "sr"),
		}})
	}
	return found
}

func (v volume) read() (files map[string][]byte, err error) {
	const dir = layout.RunDir + "/cidata"
	if err := (mount.Mount{Source: v.path, Target: dir, Type: v.fsType, Flags: unix.MS_RDONLY | noSuid | noDev | noExec}).Apply("/"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, mount.Unmount(dir)) }()
	if files, err = readNoCloud(dir); err == nil && len(files) == 0 {
		err = errors.New("it has no file user-data")
	}
	return files, err
}

// readNoCloud returns cloud-init's files in dir by their names.
func readNoCloud(dir string) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, name := range nocloud.Files {
		path := filepath.Join(dir, name)
		switch info, err := os.Lstat(path); {
		case errors.Is(err, os.ErrNotExist):
			continue
		case err != nil:
			return nil, err
		case !info.Mode().IsRegular():
			return nil, fmt.Errorf("%s is no regular file", name)
		}
		s, err := config.ReadSource(path)
		if err != nil {
			return nil, err
		}
		files[name] = s.Data
	}
	return files, nil
}

// keepFiles makes files the content of dir, unless they are. A power cut leaves all old files or all new ones.
func keepFiles(dir string, files map[string][]byte) (changed bool, err error) {
	if kept, err := readNoCloud(dir); err == nil && maps.EqualFunc(kept, files, bytes.Equal) {
		return false, nil
	}
	next := dir + ".new"
	if err := errors.Join(os.RemoveAll(next), os.MkdirAll(next, 0o700), os.MkdirAll(dir, 0o700)); err != nil {
		return false, err
	}
	for name, data := range files {
		if err := atomicfile.Write(filepath.Join(next, name), data, 0o600); err != nil {
			return false, err
		}
	}
	if err := unix.Renameat2(unix.AT_FDCWD, next, unix.AT_FDCWD, dir, unix.RENAME_EXCHANGE); err != nil {
		return false, fmt.Errorf("replace %s: %w", dir, err)
	}
	return true, errors.Join(atomicfile.SyncDir(filepath.Dir(dir)), os.RemoveAll(next))
}
