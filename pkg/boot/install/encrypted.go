package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/luks"
)

// ErrNeedsKey says that a disk keeps its encrypted data only with its recovery key.
var ErrNeedsKey = errors.New("its data is encrypted, and keeping it needs the recovery key")

// mappedName is the device mapper's name for the decrypted data partition of the disk that gets the system.
const mappedName = "cairn-install"

func asksForEncryption(document []byte) bool { return bootargs.Of(document).Encryption.Wanted() }

// volume returns the data partition of d, whose CAIRN_SYS is mounted at system.
func (d Disk) volume(system string) (encryption.Volume, error) {
	data, err := d.partition(partition.Data)
	v := encryption.NewVolume(data.Path(), luks.Exec)
	v.System = bootloader.Dir{Path: system}
	return v, err
}

// inspectEncryption returns a disk of Cairn's with what its data partition is. If that cannot be read, the installation fails later.
func inspectEncryption(d Disk) Disk {
	_ = withSystem(d, unix.MS_RDONLY, func(dir string) error {
		v, err := d.volume(dir)
		if err != nil {
			return err
		}
		headers := v.Headers()
		inClear := identify(blockdev.Device{}, v.Device).kind == "ext4"
		d.Encrypted = !inClear && len(headers) > 0 && !headers[0].Token.New
		d.retired = !inClear && len(headers) == 0 && v.ReadMark().Stage == encryption.Retired
		return nil
	})
	return d
}

// checkEncryption refuses an installation after which the machine would not be encrypted although somebody has asked for it, or
// would stay idle because it cannot be. It also refuses one that would spread recovery keys.
func (s *System) checkEncryption(d Disk, action Action, o Options) error {
	document := o.Config
	if document == nil {
		document = s.seed
	}
	asked := s.asksForEncryption || asksForEncryption(document)
	keepsEncrypted := action == Keep && d.Encrypted
	switch {
	case action != Keep && s.recoveryKeys:
		return fmt.Errorf("%s would get a copy of the recovery keys on this USB drive's first partition; remove the files %s", d.Path(), encryption.RecoveryFiles)
	case keepsEncrypted && o.Config != nil && !asksForEncryption(o.Config):
		return fmt.Errorf("%s is encrypted, and the new config file lacks cairn.encryption", d.Path())
	case keepsEncrypted, !asked:
		return nil
	case action == TakeOver:
		return errors.New("a takeover of k3OS cannot encrypt; take the disk over without cairn.encryption, and restore a backup on an encrypted machine")
	case action == Keep && d.starts:
		return fmt.Errorf("%s holds Cairn with data in clear, which cannot be encrypted in place; remove cairn.encryption, or give --erase", d.Path())
	case !asksForEncryption(document):
		return errors.New("this system asks for cairn.encryption, and the config file for the disk does not; add the key there")
	}
	return nil
}

// Unlock returns the key of d's encrypted data, for Options.Key. It tries recoveryKeys, and those in the recovery files on the
// running system's CAIRN_SYS. The error wraps ErrNeedsKey if there is none, and encryption.ErrWrongKey if none is right.
func (s *System) Unlock(ctx context.Context, d Disk, recoveryKeys ...string) (key []byte, err error) {
	own, problem := encryption.RecoveryKeysIn(layout.SystemMount)
	err = withSystem(d, unix.MS_RDONLY, func(dir string) error {
		v, err := d.volume(dir)
		if err != nil {
			return err
		}
		err = ErrNeedsKey
		for _, recoveryKey := range append(recoveryKeys, own...) {
			if key, err = v.Recover(ctx, recoveryKey); err == nil {
				return nil
			}
		}
		return errors.Join(err, problem)
	})
	return key, err
}

// sealSlot lets the new system in the slot to unlock d's data with nobody there, and gives it the seed in o.Config, if any. d's
// CAIRN_SYS is mounted at system.
func (s *System) sealSlot(ctx context.Context, d Disk, system string, to slot.Slot, o Options) (err error) {
	o.Progress("seal the key of the data partition for the new system")
	release, err := encryption.MeasureSlot(s.disk, s.slot) // what writeSlot has copied
	if err != nil {
		return err
	}
	v, err := d.volume(system)
	if err != nil {
		return err
	}
	device, err := v.Tools.Open(ctx, mappedName, v.Device, o.Key)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Tools.Close(context.WithoutCancel(ctx), mappedName)) }()
	return withMounted("/dev/"+device, "ext4", 0, func(dir string) error {
		below := func(path string) string { return filepath.Join(dir, strings.TrimPrefix(path, "/var")) }
		v.Dir = below(encryption.Dir)
		err := v.Update(ctx, func(state *encryption.State) error {
			if state.TPM != nil {
				state.TPM.Slots[to] = release
			}
			return nil
		})
		if err != nil || o.Config == nil {
			return err
		}
		return atomicfile.Write(filepath.Join(below(sources.SeedCopy), "seed/config.yaml"), o.Config, 0o600)
	})
}

// park writes the system's container images into the root partition of slot b, for a disk whose first boot formats its data
// partition: see partition.Parked.
func (w *writer) park(ctx context.Context) error {
	w.progress("copy the container images")
	root, err := w.disk.partition(partition.RootB)
	if err != nil {
		return err
	}
	if err := luks.Exec(ctx, "/usr/bin/tar", "-cf", root.Path(), "-C", filepath.Dir(imagesDir), filepath.Base(imagesDir)); err != nil {
		return fmt.Errorf("an encrypted machine takes at most %s of container images: %w", gigabytes(root.Size), err)
	}
	f, err := os.Open(root.Path())
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
