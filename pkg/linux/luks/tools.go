package luks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const (
	cryptsetup = "/usr/sbin/cryptsetup"
	dmsetup    = "/usr/sbin/dmsetup"
	cipher     = "aes-xts-plain64"
)

// Tools runs a program to its end, and returns the program's output with an error. The methods call cryptsetup and dmsetup by it.
// They pass secrets in files below os.TempDir, which must be in memory.
type Tools func(ctx context.Context, argv ...string) error

// Exec is the Tools of any process but PID 1, which reaps its children in one place.
func Exec(ctx context.Context, argv ...string) error {
	if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", filepath.Base(argv[0]), err, bytes.TrimSpace(out))
	}
	return nil
}

// withFiles calls use with a private folder that holds files, by their names.
func withFiles(files map[string][]byte, use func(dir string) error) (err error) {
	dir, err := os.MkdirTemp("", "luks-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			return err
		}
	}
	return use(dir)
}

// asVolume returns a header with room for data behind it, without which cryptsetup refuses it.
func asVolume(header []byte) []byte {
	volume := make([]byte, 2*HeaderSize)
	copy(volume, header)
	return volume
}

// Spec describes a new header.
type Spec struct {
	Label string
	Key   []byte // the volume key, of KeySize bytes
	// Passphrase opens the only key slot. It must be random: the slot makes guessing no slower.
	Passphrase string
	Token      []byte // JSON
}

// NewHeader returns a header of HeaderSize bytes for WriteHeader.
func (run Tools) NewHeader(ctx context.Context, s Spec) (header []byte, err error) {
	files := map[string][]byte{"volume": asVolume(nil), "key": s.Key, "passphrase": []byte(s.Passphrase)}
	err = withFiles(files, func(dir string) error {
		err := run(ctx, cryptsetup, "luksFormat", "--batch-mode", "--disable-locks", "--type=luks2", "--label="+s.Label,
			"--cipher="+cipher, fmt.Sprint("--key-size=", 8*KeySize), fmt.Sprint("--sector-size=", sectorSize),
			fmt.Sprint("--offset=", HeaderSize/512), fmt.Sprint("--luks2-metadata-size=", metadataSize),
			fmt.Sprint("--luks2-keyslots-size=", HeaderSize-2*metadataSize), "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000",
			"--volume-key-file="+dir+"/key", "--key-file="+dir+"/passphrase", dir+"/volume")
		if err == nil {
			err = run.SetToken(ctx, dir+"/volume", s.Token)
		}
		if err == nil {
			header, err = os.ReadFile(dir + "/volume")
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("make a LUKS2 header: %w", err)
	}
	return header[:HeaderSize], nil
}

// SetToken replaces token 0 of the volume at path. cryptsetup writes one copy of the metadata after the other, so a power cut
// leaves the old token or the new one.
func (run Tools) SetToken(ctx context.Context, path string, token []byte) error {
	return withFiles(map[string][]byte{"token": token}, func(dir string) error {
		return run(ctx, cryptsetup, "token", "import", "--disable-locks", "--token-id=0", "--token-replace", "--json-file="+dir+"/token", path)
	})
}

// VolumeKey returns the key that a passphrase opens in a header of HeaderSize bytes.
func (run Tools) VolumeKey(ctx context.Context, header []byte, passphrase string) (key []byte, err error) {
	err = withFiles(map[string][]byte{"volume": asVolume(header), "passphrase": []byte(passphrase)}, func(dir string) error {
		err := run(ctx, cryptsetup, "luksDump", "--batch-mode", "--disable-locks", "--dump-volume-key", "--volume-key-file="+dir+"/key",
			"--key-file="+dir+"/passphrase", dir+"/volume")
		if err == nil {
			key, err = os.ReadFile(dir + "/key")
		}
		return err
	})
	return key, err
}

// Open maps the volume at path under a name, and returns the kernel's name for the decrypted device, such as "dm-1". Any key of
// KeySize bytes works; a wrong one gives noise.
func (run Tools) Open(ctx context.Context, name, path string, key []byte) (device string, err error) {
	size, err := sizeOf(path)
	if err != nil {
		return "", err
	}
	// The write queue would sort requests for rotating disks, and delay each flush. Discards spare flash, and show which blocks are free.
	table := fmt.Appendf(nil, "0 %d crypt %s %x 0 %s %d 3 sector_size:%d no_write_workqueue allow_discards\n",
		(size-HeaderSize)/sectorSize*sectorSize/512, cipher, key, path, HeaderSize/512, sectorSize)
	err = withFiles(map[string][]byte{"table": table}, func(dir string) error {
		return run(ctx, dmsetup, "--noudevsync", "create", name, dir+"/table")
	})
	if err != nil {
		return "", fmt.Errorf("decrypt %s: %w", path, err)
	}
	names, _ := filepath.Glob("/sys/block/dm-*/dm/name") // the pattern is right
	for _, file := range names {
		if text, _ := os.ReadFile(file); strings.TrimSpace(string(text)) == name { // another device may be gone
			return filepath.Base(filepath.Dir(filepath.Dir(file))), nil
		}
	}
	return "", fmt.Errorf("decrypt %s: the kernel lists no device %s", path, name)
}

// Close removes what Open has mapped.
func (run Tools) Close(ctx context.Context, name string) error {
	return run(ctx, dmsetup, "--noudevsync", "remove", name)
}

func sizeOf(path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.Seek(0, io.SeekEnd)
}
