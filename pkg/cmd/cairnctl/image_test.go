package main

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/fat32"
	"github.com/diskfs/go-diskfs/partition/gpt"
	"github.com/klauspost/compress/zstd"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
)

// emptyImage returns a disk image with Cairn's partitions, of which only CAIRN_SYS has a file system.
func emptyImage(t *testing.T) string {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "disk.img"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	parts, table := partition.Table(false), &gpt.Table{LogicalSectorSize: 512, PhysicalSectorSize: 512, ProtectiveMBR: true}
	for _, p := range parts {
		table.Partitions = append(table.Partitions, &gpt.Partition{
			Index: p.Number, Name: p.Name, Type: gpt.Type(p.Type), Start: uint64(p.Start / 512), End: uint64((p.Start+p.Size)/512 - 1), Size: uint64(p.Size),
		})
	}
	storage, err := file.New(f, false).Writable()
	if err == nil {
		err = errors.Join(f.Truncate(partition.DiskSize(parts)), table.Write(storage, partition.DiskSize(parts)))
	}
	if err == nil {
		_, err = fat32.Create(file.New(f, false), parts[0].Size, parts[0].Start, 512, partition.System, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f.Name()
}

func TestConfigureBackup(t *testing.T) {
	image, dir := emptyImage(t), t.TempDir()
	sized := func(name string, size int64) string {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(path, []byte(name), 0o600), os.Truncate(path, size)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	backup, key := newBackup(t, true)
	agentBackup, agentKey := newBackup(t, false)
	large, largeKey := newBackupOf(t, true, 126<<20)
	cut, cutKey := newBackup(t, true)
	if err := os.Truncate(cut, 1<<19); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args      []string
		code      int
		says      string
		hasBackup bool
	}{
		{[]string{"--backup", backup}, exitUsage, "together", false},
		{[]string{"--backup-key", key}, exitUsage, "together", false},
		{[]string{"--backup", backup, "--backup-key", key + ".lost"}, exitFailed, "no such file", false},
		{[]string{"--backup", backup, "--backup-key", sized("empty", 0)}, exitFailed, "is empty", false},
		{[]string{"--backup", sized("huge", 1<<30), "--backup-key", key}, exitFailed, "cairnctl restore", false},
		{[]string{"--backup", large, "--backup-key", largeKey}, exitFailed, "copy it there, and run `cairnctl restore`", false},
		{[]string{"--backup", cut, "--backup-key", cutKey}, exitFailed, "cut short", false},
		{[]string{"--backup", backup, "--backup-key", agentKey}, exitFailed, "does not decrypt", false},
		{[]string{"--backup", sized("other", 100), "--backup-key", key}, exitFailed, "not a backup", false},
		{[]string{"--backup", agentBackup, "--backup-key", agentKey}, exitFailed, "an agent's backup", false},
		{[]string{"--backup", backup, "--backup-key", key}, exitOK, "holds a backup", true},
		{[]string{"--grow", "4G"}, exitOK, "holds a backup", true},
	} {
		_, stderr, code := cairnctl(t, paths{}, append([]string{"image", "configure", image}, c.args...)...)
		if code != c.code || !strings.Contains(stderr, c.says) || imagefile.HasBackup(image) != c.hasBackup {
			t.Errorf("%q: exit code %d, %q; want %d, %q, and a backup in the image: %v", c.args, code, stderr, c.code, c.says, c.hasBackup)
		}
	}
}

// TestConfigureForTheNextMachine looks at the bytes of an image, not only at its files.
func TestConfigureForTheNextMachine(t *testing.T) {
	image, agent := emptyImage(t), filepath.Join(t.TempDir(), "agent.yaml")
	file, keyFile := newBackup(t, true)
	ownersKey, err := os.ReadFile(keyFile)
	if err := errors.Join(err, os.WriteFile(agent, []byte("hostname: agent\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	configure := func(args ...string) []byte {
		if _, stderr, code := cairnctl(t, paths{}, append([]string{"image", "configure", image}, args...)...); code != exitOK {
			t.Fatalf("%q: %s", args, stderr)
		}
		data, err := io.ReadAll(io.LimitReader(partitionOf(t, image, partition.System), 16*partition.MiB)) // go-diskfs fills it from its start
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	raw := configure("--config", agent, "--backup", file, "--backup-key", keyFile)
	copied, errCopy := imagefile.ReadFile(image, partition.System, partition.SeedBackup)
	key, errKey := imagefile.ReadFile(image, partition.System, partition.SeedBackupKey)
	if err := errors.Join(errCopy, errKey, backup.CheckForSeed(copied, key)); err != nil {
		t.Fatal(err)
	}
	if original, _ := os.ReadFile(file); bytes.Contains(raw, ownersKey) || backup.CheckForSeed(original, key) == nil {
		t.Error("the image has a key that opens the owner's backups")
	}
	next := configure("--config", agent)
	for name, part := range map[string][]byte{"the key": key, "the backup's start": copied[:64], "its middle": copied[1<<19:][:64]} {
		if !bytes.Contains(raw, part) || bytes.Contains(next, part) {
			t.Errorf("%s is in the first image: %v, and in the next: %v", name, bytes.Contains(raw, part), bytes.Contains(next, part))
		}
	}
	if imagefile.HasBackup(image) {
		t.Error("the next machine would restore a backup")
	}
}

func TestConfigureAnImageThatHasRun(t *testing.T) {
	image, dir := emptyImage(t), t.TempDir()
	superblock := make([]byte, 2048)
	copy(superblock[1024+0x38:], "\x53\xef")
	for _, c := range []struct {
		mountTime byte
		hostname  string
		code      int
		says      string
	}{
		{0, "till-1", exitOK, ""}, {0, "till-2", exitOK, ""},
		{1, "till-2", exitOK, "holds that machine's identity"}, {1, "till-3", exitFailed, "for till-3, begin with a new image"},
	} {
		superblock[1024+0x2c] = c.mountTime
		file := filepath.Join(dir, "config.yaml")
		if err := errors.Join(imagefile.WriteAt(image, partition.Data, superblock, 0),
			os.WriteFile(file, []byte("ssh_authorized_keys: ['github:ana']\nhostname: "+c.hostname), 0o600)); err != nil {
			t.Fatal(err)
		}
		_, stderr, code := cairnctl(t, paths{}, "image", "configure", image, "--config", file)
		if code != c.code || !strings.Contains(stderr, c.says) || c.says == "" && stderr != "" {
			t.Errorf("%s, mounted at %d: exit code %d, %q; want %d, %q", c.hostname, c.mountTime, code, stderr, c.code, c.says)
		}
	}
}

func partitionOf(t *testing.T, image, name string) io.Reader {
	t.Helper()
	f, err := os.Open(image)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	start, size, err := imagefile.Locate(f, name)
	if err != nil {
		t.Fatal(err)
	}
	return io.NewSectionReader(f, start, size)
}

func TestConfigureAddsImages(t *testing.T) {
	image := emptyImage(t)
	add := func(name string, size int64) error {
		path := filepath.Join(t.TempDir(), name)
		return errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, size), imagefile.AddImages(image, []string{path}))
	}
	if err := errors.Join(add("a.tar", 100<<20+1), add("b.tar", 100<<20+2), add("a.tar", 3)); err != nil {
		t.Fatal(err)
	}
	if err := add("c.tar", 900<<20); err == nil || !strings.Contains(err.Error(), "has room for 822") {
		t.Errorf("more than the rest of the room: %v", err)
	}
	var got string
	for r := tar.NewReader(partitionOf(t, image, partition.RootB)); ; {
		h, err := r.Next()
		if err != nil {
			got += err.Error()
			break
		}
		got += fmt.Sprint(h.Name, " ", h.Size%(100<<20), ", ")
	}
	if want := "images/ 0, images/a.tar 1, images/b.tar 2, images/a.tar 3, EOF"; got != want {
		t.Errorf("slot b has %s; want %s", got, want)
	}
}

// newBackup writes the backup of a server or an agent, and returns its path and that of its key. Only its beginning is real.
func newBackup(t *testing.T, ofServer bool) (path, keyPath string) {
	t.Helper()
	return newBackupOf(t, ofServer, 1<<20)
}

func newBackupOf(t *testing.T, ofServer bool, storeBytes int64) (path, keyPath string) {
	t.Helper()
	dir := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s := backup.Source{Dir: dir, Config: []byte("hostname: till\n"), Header: backup.Header{Node: "till", Cluster: ofServer}}
	if ofServer {
		_, err := pki.EnsureCAs(pki.Options{Dir: filepath.Join(dir, "server/tls")})
		check(err)
		check(pki.EnsureEncryption(filepath.Join(dir, "server/encryption.yaml"), time.Unix(1, 0)))
		s.Keys, err = backup.LoadClusterKeys(dir)
		check(err)
		s.Membership, err = (&membership.Membership{Role: membership.Server, Node: "till", Founded: true, Settings: membership.DefaultSettings()}).Encode()
		check(err)
		s.Header.StoreBytes = storeBytes
		s.Store = func(_ context.Context, w io.Writer) error {
			_, err := io.CopyN(w, rand.Reader, s.Header.StoreBytes)
			return err
		}
	}
	key, err := age.GenerateX25519Identity()
	check(err)
	var file bytes.Buffer
	_, err = backup.Write(t.Context(), &file, backup.Keys{Recipients: []string{key.Recipient().String()}}, s)
	check(err)
	path, keyPath = filepath.Join(dir, "backup.age"), filepath.Join(dir, "key.txt")
	check(os.WriteFile(path, file.Bytes(), 0o600))
	check(os.WriteFile(keyPath, []byte(key.String()), 0o600))
	return path, keyPath
}

func TestConfigureBesideAnUnpackedImage(t *testing.T) {
	image := emptyImage(t)
	packed, err := os.Create(image + ".zst")
	if err != nil {
		t.Fatal(err)
	}
	raw, err := os.Open(image)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	w, _ := zstd.NewWriter(packed, zstd.WithEncoderLevel(zstd.SpeedFastest)) // the option is valid
	_, err = io.Copy(w, raw)
	if err := errors.Join(err, w.Close(), packed.Close()); err != nil {
		t.Fatal(err)
	}
	for old, want := range map[time.Duration]string{time.Hour: "may hold an earlier release", -time.Hour: "name that file"} {
		if err := os.Chtimes(image, time.Time{}, time.Now().Add(-old)); err != nil {
			t.Fatal(err)
		}
		if _, stderr, code := cairnctl(t, paths{}, "image", "configure", packed.Name(), "--grow", "4G"); code != exitFailed || !strings.Contains(stderr, want) {
			t.Errorf("disk.img is %v old: exit code %d, %q; want %q", old, code, stderr, want)
		}
	}
}

func TestParseSize(t *testing.T) {
	const refused = -1
	for text, want := range map[string]int64{
		"": 0, "8G": 8 << 30, "8gib": 8 << 30, "8GB": 8 << 30, "4096M": 4 << 30, "2T": 2 << 40,
		"8": refused, "0G": refused, "-1G": refused, "100K": refused, "G": refused, "8X": refused, "1e30G": refused,
	} {
		if got, err := parseSize(text); (err != nil) != (want == refused) || err == nil && got != want {
			t.Errorf("parseSize(%q) = %d, %v; want %d", text, got, err, want)
		}
	}
}
