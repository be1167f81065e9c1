package reset

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/wipe"
)

// Disk is the disk that a machine starts from.
type Disk struct {
	System bootloader.Dir // where its CAIRN_SYS is mounted
	// The paths of its partitions. Spare is the root of slot b, where a workstation parks container images; "" if that must stay.
	SystemDevice, Data, Spare string
}

// OwnDisk returns the disk with a name such as vda, whose CAIRN_SYS is mounted as on a running machine. It has no Spare.
func OwnDisk(name string) (Disk, error) {
	devices, err := blockdev.List()
	if err != nil {
		return Disk{}, err
	}
	system, errSystem := blockdev.ByName(devices, name, partition.System)
	data, errData := blockdev.ByName(devices, name, partition.Data)
	return Disk{System: bootloader.Dir{Path: sources.System}, SystemDevice: system.Path(), Data: data.Path()}, errors.Join(errSystem, errData)
}

// EraseSeed removes the seed from CAIRN_SYS. It also overwrites the free space, where an editor leaves earlier versions.
func (d Disk) EraseSeed() error {
	seed := filepath.Join(d.System.Path, "seed")
	entries, _ := os.ReadDir(seed) // none if the folder is missing
	paths := slices.Concat(sources.Seeds(d.System.Path), sources.Imaged(d.System.Path))
	for _, e := range entries {
		paths = append(paths, filepath.Join(seed, e.Name()))
	}
	err := d.System.Do(true, func() (err error) {
		for _, path := range paths {
			// A power cut in the removal may leave the file's clusters neither free nor named.
			if !strings.EqualFold(path, filepath.Join(d.System.Path, partition.SeedImages)) {
				_ = wipe.File(path) // a folder cannot be, and the free space follows
			}
			err = errors.Join(err, bootloader.RemoveAll(path))
		}
		return err
	})
	if err != nil {
		return err
	}
	return blockdev.ZeroUnusedFAT(d.SystemDevice)
}

// Wipe overwrites the seed and the data of a retired machine, whose data partition is not mounted. After a power cut the next call
// goes on, because the start of the data partition comes last. It returns false if an earlier call has done all.
func (d Disk) Wipe(ctx context.Context, logf Logf) (wiped bool, err error) {
	if done, _ := wipe.Done(d.Data); done { // what cannot be read may still be written
		return false, nil
	}
	logf("RETIRE: the seed and all data are overwritten. Leave the machine on until it switches itself off")
	if err := d.EraseSeed(); err != nil {
		return false, fmt.Errorf("erase the seed: %w", err)
	}
	if d.Spare != "" {
		if err := wipe.Device(ctx, d.Spare, func(int64, int64) {}); err != nil {
			return false, fmt.Errorf("overwrite %s: %w", partition.RootB, err)
		}
	}
	told := int64(-1)
	if err := wipe.Device(ctx, d.Data, func(done, total int64) {
		if percent := 100 * done / total; percent != told {
			told = percent
			logf("retire: %d%% of %.1f GB", percent, float64(total)/1e9)
		}
	}); err != nil {
		return false, fmt.Errorf("overwrite %s: %w", partition.Data, err)
	}
	logf("retire: done; the machine switches off")
	return true, nil
}
