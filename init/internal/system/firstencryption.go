package system

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/init/internal/unlock"
	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/clockfile"
	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/reset"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/provision"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/luks"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

// encryptData encrypts an unused data partition if the seed asks for it, and restarts. In the boot after that it erases the seed.
// A machine that cannot encrypt goes on with m.data.notEncrypted, and writes nothing to its disk.
func (m *machine) encryptData(ctx context.Context) error {
	if m.data.encrypted() {
		return m.data.finishEncryption(ctx)
	}
	seed := m.seedToEncrypt()
	if seed == nil {
		return m.data.stayPlain(ctx)
	}
	if m.data.notEncrypted = m.data.inUse(); m.data.notEncrypted != nil {
		return m.data.stayPlain(ctx)
	}
	err := m.mayEndBoot(ctx, func(ctx context.Context) error {
		err := m.beginEncryption(ctx, seed.Cairn)
		if errors.Is(err, unlock.ErrRestart) || errors.Is(err, unlock.ErrNoKey) {
			return err
		}
		m.data.notEncrypted = err
		return nil
	})
	if err != nil {
		return err
	}
	m.data.inMemory = true
	return errors.Join(os.RemoveAll(sources.Unlocked), keepInMemory())
}

// seedToEncrypt returns the seed's configuration if that asks for an encrypted node, or nil. A wrong seed is not taken: once it is
// inside, nobody could fix it on the card.
func (m *machine) seedToEncrypt() *config.Config {
	paths := sources.Seeds(sources.System)
	if len(paths) == 0 {
		return nil
	}
	var all []config.Source
	for _, path := range append(sources.Imaged(sources.System), paths[0]) {
		s, err := config.ReadSource(path)
		if err != nil {
			return nil // the phase "config" reports it
		}
		all = append(all, s)
	}
	c, _, err := config.Merge(append(all, config.CommandLine(m.opt.Line)))
	if err != nil || !c.Cairn.Encryption.Wanted() || wantedInstall(loaded{config: c}, m.data.disk).Wanted() {
		return nil
	}
	return c
}

// stayPlain takes back a first encryption that the seed no longer asks for. It also removes what an installation has copied from
// an encrypted disk.
func (d *dataPartition) stayPlain(ctx context.Context) error {
	v := d.volume()
	if v.ReadMark() == (encryption.Mark{}) {
		return nil
	}
	if d.unlocked.Unformatted {
		if err := v.EraseHeaders(); err != nil {
			return err
		}
		if err := d.makeFileSystem(ctx); err != nil {
			return err
		}
	}
	if err := v.EraseCopy(); err != nil {
		return err
	}
	return v.WriteMark(encryption.Mark{})
}

// inUse returns why the data partition must not be formatted, or nil.
func (d *dataPartition) inUse() error {
	if d.unlocked.Unformatted {
		return nil
	}
	file, err := firstData(os.DirFS("/var"))
	if err != nil {
		return fmt.Errorf("nobody can tell whether the data partition is in use: %w", err)
	}
	if file != "" {
		return fmt.Errorf("its data partition is in use (it holds /var/%s), and only an unused one can be encrypted", file)
	}
	return nil
}

// leftByIdleBoots are the files and folders that a machine writes although its configuration is wrong. They are nobody's data.
var leftByIdleBoots = []string{
	"/var/log", layout.StateDir + "/ssh", "/" + hostnameFile, "/" + machineIDFile, leaseDir, repairsFile,
	clockfile.Path, crashlog.Kept, logfile.PreviousDir, sources.AccessFile, sources.VolumeCopy, provision.Written,
}

// firstData returns the path of a file on the data partition that formatting must not destroy, or "".
func firstData(data fs.FS) (found string, err error) {
	err = fs.WalkDir(data, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains(leftByIdleBoots, "/var/"+path) && entry.IsDir():
			return fs.SkipDir
		case slices.Contains(leftByIdleBoots, "/var/"+path), !entry.Type().IsRegular():
			return nil
		}
		found = path
		return fs.SkipAll
	})
	return found, err
}

// beginEncryption formats the data partition and moves the seed into it. It returns unlock.ErrRestart when that is done. All that
// can be refused comes before the first write.
func (m *machine) beginEncryption(ctx context.Context, seed config.Cairn) (err error) {
	switch {
	case m.data.unlocked.Hopeless != nil:
		return m.data.unlocked.Hopeless
	case live.Is(m.data.disk):
		return errors.New("it runs from memory, and only an installed system can encrypt")
	case m.data.copied:
		return errors.New("another disk holds the same image; take it out")
	case seed.Encryption.TPM && unlock.Detour():
		return m.unlocker().RestartDirectly()
	}
	state := encryption.NewState()
	if seed.Encryption.TPM {
		if err := m.learnBoot(&state); err != nil {
			return err
		}
		state.TPM.AllowSettings(seed, "")
	}
	if state.Tang, err = m.unlocker().Bind(ctx, tangServers(seed.Encryption), state.Key, unlock.Patience); err != nil {
		return err
	}
	m.log.Print("encrypting the data partition")
	if err := m.data.format(ctx, state, seed); err != nil {
		return err
	}
	m.log.Print("the data partition is encrypted: the machine restarts to prove that it can unlock it")
	return unlock.ErrRestart
}

// format makes the encrypted file system, with the seed in it. The header comes last: until it is written, the next boot begins again.
func (d *dataPartition) format(ctx context.Context, state encryption.State, seed config.Cairn) error {
	v := d.volume()
	access, _ := os.ReadFile(sources.AccessFile) // only after a reset
	if !d.unlocked.Unformatted {
		if err := mount.Unmount("/var"); err != nil {
			return err
		}
	}
	if err := writeFirstBoot(v, seed); err != nil {
		return err
	}
	if err := v.WriteMark(encryption.Mark{Stage: encryption.Formatting, Sealed: state.TPM != nil, Refusals: v.ReadMark().Refusals}); err != nil {
		return err
	}
	if err := v.EraseHeaders(); err != nil {
		return err
	}
	if err := d.decrypt(ctx, state.Key, status.ByRecoveryKey); err != nil {
		return err
	}
	if err := d.makeFileSystem(ctx); err != nil {
		return err
	}
	if err := errors.Join(os.Mkdir("/var/lib", 0o755), os.MkdirAll(encryption.Dir, 0o700), copySeed(sources.SeedCopy, sources.System)); err != nil {
		return fmt.Errorf("copy the seed: %w", err)
	}
	if access != nil {
		if err := errors.Join(os.MkdirAll(filepath.Dir(sources.AccessFile), 0o700), os.WriteFile(sources.AccessFile, access, 0o600)); err != nil {
			return err
		}
	}
	if err := d.unpackParked(ctx); err != nil {
		return err
	}
	unix.Sync()
	return v.Create(ctx, state)
}

// writeFirstBoot gives the next boot the seed's console and kernel arguments. The key is sealed to no others.
func writeFirstBoot(v encryption.Volume, seed config.Cairn) error {
	files, err := bootargs.FirstBoot(seed)
	if err != nil {
		return err
	}
	return v.System.Do(true, func() (err error) {
		for name, data := range files {
			err = errors.Join(err, v.System.Overwrite(name, data))
		}
		return err
	})
}

// makeFileSystem makes an empty file system as the image has it, and mounts and grows it.
func (d *dataPartition) makeFileSystem(ctx context.Context) error {
	inImage, _ := partition.Find(partition.Table(false), partition.Data)
	size := fmt.Sprint((inImage.Size-luks.HeaderSize)/1024, "k")
	argv := slices.Concat([]string{"/usr/bin/env", "MKE2FS_CONFIG=/dev/null", "/usr/sbin/mke2fs"}, partition.DataOptions("offset=0"), []string{d.device.Path(), size})
	if err := d.runQuietly(ctx, argv...); err != nil {
		return err
	}
	return d.mountAndGrow(ctx)
}

// copySeed copies what a machine reads of the seed on a CAIRN_SYS, under its usual names: FAT ignores case, and ext4 does not.
func copySeed(to, system string) error {
	if err := os.MkdirAll(filepath.Join(to, "seed"), 0o700); err != nil {
		return err
	}
	seed := sources.Seeds(system)[0]
	files := map[string]string{
		"seed/config.yaml":      seed,
		partition.SeedBackup:    filepath.Join(system, partition.SeedBackup),
		partition.SeedBackupKey: filepath.Join(system, partition.SeedBackupKey),
	}
	for _, path := range sources.Imaged(system) {
		if path != seed {
			files[filepath.Base(path)] = path
		}
	}
	for name, from := range files {
		data, err := os.ReadFile(from)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := errors.Join(err, os.WriteFile(filepath.Join(to, name), data, 0o600)); err != nil {
			return err
		}
	}
	images := filepath.Join(system, partition.SeedImages)
	if _, err := os.Stat(images); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return os.CopyFS(filepath.Join(to, partition.SeedImages), os.DirFS(images))
}

// finishEncryption does what is left of the first encryption once a boot has unlocked the partition. The machine joins no cluster
// before that. Header and mark come first: from then on nothing formats the partition, so the seed may go.
func (d *dataPartition) finishEncryption(ctx context.Context) error {
	v := d.volume()
	state, err := encryption.Load(v.Dir)
	if state.SeedErased || err != nil && v.ReadMark().Stage != encryption.Formatting {
		return nil // the phase "sealing" reports the error
	}
	if err := v.Update(ctx, func(s *encryption.State) error { s.New = false; return nil }); err != nil {
		return err
	}
	if err := v.WriteMark(encryption.Mark{Sealed: state.TPM != nil}); err != nil {
		return err
	}
	d.log.Print("erasing the seed, which is now on the encrypted partition")
	if err := errors.Join(d.eraseParked(), d.eraseSeed()); err != nil {
		return fmt.Errorf("erase the seed: %w", err)
	}
	return v.Update(ctx, func(s *encryption.State) error { s.SeedErased = true; return nil })
}

func (d *dataPartition) eraseSeed() error {
	disk, err := reset.OwnDisk(d.disk)
	if err != nil {
		return err
	}
	return disk.EraseSeed()
}
