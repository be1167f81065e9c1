package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config"
)

const configureLong = `Put a configuration and container images into a disk image. The command needs no root, and checks the configuration first.

It changes disk.img. Given disk.img.zst, it leaves that file alone and writes disk.img beside it.

With --backup and --backup-key the machine restores that cluster at its first boot. The image gets a copy of the backup with a
key of its own, never yours. Whoever has the image or the card can read all secrets in that backup. --config without --backup
wipes an earlier backup from the image.`

func imageCommand() *cobra.Command {
	var document, images, grow, backup, backupKey string
	cmd := &cobra.Command{
		Use: "configure IMAGE", Short: "Put a configuration and container images into a disk image", Long: configureLong,
		Example: "  cairnctl image configure disk.img.zst --config till-07.yaml\n  cairnctl image configure disk.img --images ./images --grow 8G\n" +
			"  cairnctl image configure disk.img.zst --config till-07.yaml --backup till-07.age --backup-key key.txt",
		Args: usage(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringVar(&document, "config", "", "the file that becomes seed/config.yaml")
	cmd.Flags().StringVar(&images, "images", "", "a folder with container images as \"docker save\" writes them, up to 1 GiB; they are added to those in IMAGE")
	cmd.Flags().StringVar(&grow, "grow", "", "the image's new size, such as 8G, for a virtual machine; a card needs none")
	cmd.Flags().StringVar(&backup, "backup", "", "a backup that the machine restores at its first boot, up to about 120 MiB; it becomes seed/backup.age")
	cmd.Flags().StringVar(&backupKey, "backup-key", "", "a file with the backup's age identity, SSH private key or passphrase; it stays on this computer")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if (backup == "") != (backupKey == "") {
			return usageError{errors.New("give --backup and --backup-key together")}
		}
		if document+images+grow+backup == "" {
			return usageError{errors.New("give --config, --images, --backup or --grow")}
		}
		size, badSize := parseSize(grow)
		seed, badSeed := checkedSeed(cmd, document)
		archives, badImages := imagefile.ArchivesIn(images)
		files, badBackup := seedBackupFiles(cmd, backup, backupKey)
		if err := errors.Join(badSize, badSeed, badImages, badBackup); err != nil {
			return err
		}
		if seed != nil {
			files["config.yaml"] = seed
		}
		image, err := unpacked(cmd, args[0])
		if err == nil {
			err = imagefile.CheckReuse(image, seed)
		}
		if err == nil && size > 0 {
			err = imagefile.Grow(image, size)
		}
		if err == nil && seed != nil && backup == "" {
			var wiped bool
			if wiped, err = imagefile.WipeBackup(image); wiped {
				cmd.PrintErrln("The backup for the previous machine and its key are wiped from the image.")
			}
		}
		if err == nil && len(archives) > 0 {
			err = imagefile.AddImages(image, archives)
		}
		if err == nil && len(files) > 0 {
			if err = imagefile.Seed(image, files); errors.Is(err, imagefile.ErrNoRoom) && backup != "" {
				err = backupTooLarge(backup, err)
			}
		}
		if err == nil && seed != nil {
			err = imagefile.PrepareBoot(image, seed)
		}
		if err != nil {
			return err
		}
		if imagefile.HasRun(image) {
			warn(cmd, []string{"a machine has started from " + image + ", so it holds that machine's identity and data; for another one, begin with a new image"})
		}
		if imagefile.HasBackup(image) {
			warn(cmd, []string{image + " holds a backup and its key: each machine that starts from it restores that cluster, so use it for one only"})
		}
		cmd.Printf("%s is ready. To write it to a card or disk: cairnctl flash %[1]s DISK\n", image)
		return nil
	}
	return group("image", "Prepare a disk image on a workstation", "", cmd)
}

// seedBackupFiles returns a backup, encrypted to a new key, and that key by their names in the seed. Without a backup the map is empty.
func seedBackupFiles(cmd *cobra.Command, file, keyFile string) (map[string][]byte, error) {
	if file == "" {
		return map[string][]byte{}, nil
	}
	in, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return nil, err
	}
	if system, _ := partition.Find(partition.Table(false), partition.System); info.Size() > system.Size { // before it fills the memory
		return nil, backupTooLarge(file, fmt.Errorf("it has %d MiB, and all of %s has %d", info.Size()>>20, partition.System, system.Size>>20))
	}
	ids, err := identities(cmd, keyFile)
	if err != nil {
		return nil, err
	}
	copied := bytes.NewBuffer(make([]byte, 0, info.Size()+partition.MiB))
	key, err := backup.Reencrypt(copied, in, ids)
	if err == nil {
		err = backup.CheckForSeed(copied.Bytes(), key)
	}
	if err != nil {
		return nil, fmt.Errorf("a machine could not restore %s with %s: %w", file, keyFile, err)
	}
	return map[string][]byte{filepath.Base(partition.SeedBackup): copied.Bytes(), filepath.Base(partition.SeedBackupKey): key}, nil
}

func backupTooLarge(backup string, cause error) error {
	return fmt.Errorf("%s does not fit into the image: %w; start the machine without it, copy it there, and run `cairnctl restore`", backup, cause)
}

// parseSize reads a size as qemu-img does, in powers of 1024. "" is 0.
func parseSize(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	size, err := units.RAMInBytes(text)
	if err != nil || size <= 0 || size%units.MiB != 0 || size >= units.PiB {
		return 0, usageError{fmt.Errorf("--grow %s: must be a size such as 8G", text)}
	}
	return size, nil
}

// checkedSeed returns the config file in file, if a machine would accept it. Without a file it returns nil.
func checkedSeed(cmd *cobra.Command, file string) ([]byte, error) {
	if file == "" {
		return nil, nil
	}
	all, err := readSources([]string{file})
	if err != nil {
		return nil, err
	}
	warn(cmd, config.Warnings(all))
	c, _, err := config.Merge(all)
	if err != nil {
		return nil, fmt.Errorf("a machine would refuse this configuration:\n%w", err)
	}
	if len(c.SSHAuthorizedKeys) == 0 && c.Cairn.Password == "" {
		warn(cmd, []string{file + " has no ssh_authorized_keys and no password, so nobody can log in"})
	}
	return all[0].Data, nil
}

// unpacked returns the path of an image that is not compressed: path, or a new file beside it.
func unpacked(cmd *cobra.Command, path string) (string, error) {
	source, err := imagefile.Open(path)
	if err != nil {
		return "", err
	}
	defer source.Close()
	if !source.Compressed {
		return path, nil
	}
	raw := strings.TrimSuffix(path, ".zst")
	if err = source.Unpack(cmd.Context(), raw, printProgress(cmd)); errors.Is(err, fs.ErrExist) {
		err = fmt.Errorf("%s is there already; name that file to change it, or remove it", raw)
		if isOlder(raw, path) {
			err = fmt.Errorf("%s is there already, and is older than %s, so it may hold an earlier release; remove it", raw, path)
		}
	}
	return raw, err
}

// isOlder reports whether the file a was last changed before the file b.
func isOlder(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	return errA == nil && errB == nil && first.ModTime().Before(second.ModTime())
}

const flashLong = `Write a disk image to a card, USB drive or disk, and read it back. The command says what it will erase, and asks.

It needs the right to write DISK, which mostly means sudo. Find DISK by "lsblk -d" on Linux, by "diskutil list external" on macOS.`

func flashCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "flash IMAGE DISK", Short: "Write a disk image to a card, USB drive or disk, and verify it", Long: flashLong,
		Example: "  sudo cairnctl flash disk.img.zst /dev/sdX\n  sudo cairnctl flash disk.img /dev/disk4 --yes",
		Args:    usage(cobra.ExactArgs(2)),
	}
	yes := cmd.Flags().Bool("yes", false, "don't ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		source, err := imagefile.Open(args[0])
		if err != nil {
			return err
		}
		defer source.Close()
		disk, err := imagefile.OpenDevice(args[1])
		if errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("%w; run this with sudo", err)
		} else if err != nil {
			return err
		}
		if err = source.Fits(disk); err == nil {
			cmd.PrintErrf("ALL OF %s WILL BE ERASED: %.1f GB %s\n", args[1], float64(disk.Size)/1e9, disk.Model)
			err = confirm(cmd, *yes, filepath.Base(args[1]))
		}
		if err == nil {
			err = source.Flash(cmd.Context(), disk, printProgress(cmd))
		}
		if err = errors.Join(err, disk.Finish()); err == nil {
			cmd.Printf("%s is written and verified. You can take it out.\n", args[1])
		}
		return err
	}
	return cmd
}

// printProgress prints a line when a step begins, and then every few seconds.
func printProgress(cmd *cobra.Command) imagefile.Progress {
	var lines progressPace
	return func(step string, done, total int64) {
		if lines.due(step) {
			cmd.PrintErrf("%s: %d%%\n", step, 100*done/total)
		}
	}
}

// progressPace decides when progress is worth a new line.
type progressPace struct {
	step    string
	printed time.Time
}

// due reports whether step has just begun, or the last line is a few seconds old. If so, the caller must print a line.
func (p *progressPace) due(step string) bool {
	if step == p.step && time.Since(p.printed) < 3*time.Second {
		return false
	}
	p.step, p.printed = step, time.Now()
	return true
}
