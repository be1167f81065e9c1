package machine

import (
	"context"
	"errors"
	"runtime"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/loader/bundled"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/efi"
	"github.com/cairn-os/cairn/pkg/machine/netboot"
)

// keepLoader gives a PC's disk the shim and GRUB of the running release, once that is confirmed. A failure is in the status until the
// next boot tries again.
func (u *upgrades) keepLoader(ctx context.Context) {
	ownDisk := !u.boot.shared && !u.running.Live
	if runtime.GOARCH != "amd64" || !ownDisk {
		return
	}
	if st, err := u.init.Status(ctx); err != nil || st.Slot.State != status.SlotConfirmed {
		select {
		case <-u.confirmed:
		case <-ctx.Done():
			return
		}
	}
	renewed, err := u.renewLoader(ctx)
	if renewed {
		u.say(ctx, "shim and GRUB are renewed")
	}
	if errors.Is(err, loader.ErrOlder) {
		u.opt.Log.Info("shim and GRUB stay", "reason", err)
	} else if err != nil {
		problem := "shim and GRUB are not renewed: " + err.Error()
		u.say(ctx, problem)
		u.mu.Lock()
		defer u.mu.Unlock()
		u.loaderProblem = problem
	}
}

func (u *upgrades) renewLoader(ctx context.Context) (renewed bool, err error) {
	update := loader.Update{Disk: bootloader.Dir{Path: layout.SystemMount}}
	update.Before = func(next loader.Files) error { return sealLoader(ctx, next) }
	if update.Next, update.Certificate, err = bundled.Read(netboot.Blank); err != nil {
		return false, err
	}
	if u.secureBoot {
		firmware, err1 := efi.FirmwareCertificates()
		shim, err2 := efi.ShimCertificates()
		if err := errors.Join(err1, err2); err != nil {
			return false, err
		}
		update.Trust = &loader.Trust{Firmware: firmware, Shim: shim}
	}
	return update.Run()
}
