package inspect

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/drivers"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/wear"
	"github.com/cairn-os/cairn/pkg/problem"
)

// diskTimeout bounds a question to a disk or a file server.
const diskTimeout = 3 * time.Second

// askDisk returns the result of ask, or hung if that takes too long. ask may go on waiting in the kernel.
func askDisk[T any](ctx context.Context, i *Inspector, question string, ask func() T, hung T) T {
	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()
	select {
	case answer := <-i.disks.DoChan(question, func() (any, error) { return ask(), nil }):
		return answer.Val.(T)
	case <-ctx.Done():
		return hung
	}
}

// VolumeList returns the node's list of volumes. Without one, and with an error, it has only the default directory.
func (i *Inspector) VolumeList() (volumes.List, error) {
	l, err := volumes.Load(i.path(volumes.ListPath))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return l.With(i.path(layout.VolumesDir)), err
}

// Volumes returns what is wrong with the volumes, or nil.
func (i *Inspector) Volumes(ctx context.Context) *status.Volumes {
	hung := status.VolumeProblem{Code: problem.VolumeUnreadable, Text: "a disk with volumes does not answer", Advice: "Check the disk or the file server."}
	return askDisk(ctx, i, "volumes", i.volumes, &status.Volumes{Problems: []status.VolumeProblem{hung}})
}

func (i *Inspector) volumes() *status.Volumes {
	l, err := i.VolumeList()
	found := status.Volumes{Warnings: l.Warnings}
	if err != nil {
		found.Warnings = append(found.Warnings, err.Error())
	}
	if l.Node != "" {
		for _, p := range l.Problems() {
			found.Problems = append(found.Problems, status.VolumeProblem(p))
		}
	}
	if len(found.Problems)+len(found.Warnings) == 0 {
		return nil
	}
	return &found
}

// wear asks the disks how worn they are. It returns nil if there is nothing to say.
func (i *Inspector) wear(ctx context.Context) *status.Wear {
	ask := func() *status.Wear { return wearOf(wear.Disks(i.paths.Root)) }
	return askDisk(ctx, i, "wear", ask, &status.Wear{Error: "a disk does not answer"})
}

func wearOf(disks []wear.Disk, err error) *status.Wear {
	var found status.Wear
	for _, d := range disks {
		if d.Wear != nil {
			found.Disks = append(found.Disks, status.DiskWear{Name: d.Name, UsedPercent: d.Wear.UsedPercent, ReserveLow: d.Wear.ReserveLow})
		}
	}
	if err != nil && len(disks) > 0 {
		found.Error = err.Error()
	}
	if len(found.Disks) == 0 && found.Error == "" {
		return nil
	}
	return &found
}

// drivers looks for devices that wait for a driver. It returns nil if there is nothing to say.
func (i *Inspector) drivers() *status.Drivers {
	machine := drivers.Machine{Root: i.paths.Root}
	missing, err := machine.Missing()
	unloaded, unloadedErr := machine.Unloaded()
	if err := errors.Join(err, unloadedErr); err != nil {
		return &status.Drivers{Error: err.Error()}
	}
	if len(missing)+len(unloaded) == 0 {
		return nil
	}
	return &status.Drivers{Missing: missing, Unloaded: unloaded}
}

// encryption says whether and how the data partition is encrypted.
func (i *Inspector) encryption() status.Encryption {
	by, err := os.ReadFile(i.path(sources.Unlocked))
	if err != nil {
		return status.Encryption{}
	}
	dir := i.path(encryption.Dir)
	e := status.Encryption{On: true, UnlockedBy: string(by), RecoveryKeyUnfetched: !encryption.Fetched(dir)}
	state, err := encryption.Load(dir)
	if err != nil {
		e.Error = err.Error()
	}
	e.TPM = state.TPM != nil
	for _, b := range state.Tang {
		e.Tang = append(e.Tang, b.URL)
	}
	return e
}
