package encryption

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/measured"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

// bootPartitions are the GPT names of the slots' boot partitions.
var bootPartitions = map[slot.Slot]string{slot.A: partition.BootA, slot.B: partition.BootB}

// Observe looks at the running boot, which came from a slot of a disk such as "sda". The error says why the machine cannot use a TPM.
func (v Volume) Observe(disk string, running slot.Slot) (r Running, err error) {
	if _, err := os.Stat("/sys/firmware/efi"); err != nil || runtime.GOARCH != "amd64" {
		return r, errors.New("only a PC that starts by UEFI can use its TPM; use cairn.encryption.tang")
	}
	chip, err := v.OpenTPM()
	if err != nil {
		return r, err
	}
	defer chip.Close()
	if r.PCRs, err = chip.Read(measured.PCRs()...); err != nil {
		return r, err
	}
	if r.Log, err = tpm.ReadLog(tpm.LogPath); err != nil {
		return r, err
	}
	if r.CommandLine, err = CommandLine(); err != nil {
		return r, err
	}
	if r.Loader, err = loader.Installed(v.System.Path); err != nil {
		return r, err
	}
	if r.Partitions, err = partitionGUIDs(disk); err != nil {
		return r, err
	}
	r.Slot = running
	r.Release, err = MeasureSlot(disk, running)
	return r, err
}

// CommandLine returns that of the running kernel.
func CommandLine() (string, error) {
	line, err := os.ReadFile(cmdline.Path)
	return strings.TrimSuffix(string(line), "\n"), err
}

// partitionGUIDs reads the disk itself, because the first boot gives the partitions new GUIDs that the kernel does not know.
func partitionGUIDs(disk string) (map[slot.Slot]string, error) {
	table, err := blockdev.ReadDisk(disk)
	if err != nil {
		return nil, err
	}
	guids := map[slot.Slot]string{}
	for s, name := range bootPartitions {
		for _, p := range table.Partitions {
			if p.Name == name {
				guids[s] = p.UUID
			}
		}
	}
	return guids, nil
}

// MeasureSlot reads a slot's boot partition as it is now. The caller must know that nobody has tampered with it.
func MeasureSlot(disk string, s slot.Slot) (_ measured.Release, err error) {
	devices, err := blockdev.List()
	if err != nil {
		return measured.Release{}, err
	}
	boot, err := blockdev.ByName(devices, disk, bootPartitions[s])
	if err != nil {
		return measured.Release{}, err
	}
	const dir = layout.RunDir + "/measured-slot"
	m := mount.Mount{Source: boot.Path(), Target: dir, Type: "vfat", Flags: unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC}
	if err := m.Apply("/"); err != nil {
		return measured.Release{}, fmt.Errorf("measure slot %s: %w", s, err)
	}
	defer func() { err = errors.Join(err, mount.Unmount(dir)) }()
	return measured.MeasureRelease(os.DirFS(dir))
}
