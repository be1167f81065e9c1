package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/fat32"
	"github.com/diskfs/go-diskfs/partition/gpt"

	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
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
	backup, key := sized("backup", 6), sized("key", 3)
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
		{[]string{"--backup", sized("large", 127<<20), "--backup-key", key}, exitFailed, "cairnctl restore", false},
		{[]string{"--backup", backup, "--backup-key", key}, exitOK, "holds a backup", true},
		{[]string{"--grow", "4G"}, exitOK, "holds a backup", true},
	} {
		_, stderr, code := cairnctl(t, paths{}, append([]string{"image", "configure", image}, c.args...)...)
		if code != c.code || !strings.Contains(stderr, c.says) || imagefile.HasBackup(image) != c.hasBackup {
			t.Errorf("%q: exit code %d, %q; want %d, %q, and a backup in the image: %v", c.args, code, stderr, c.code, c.says, c.hasBackup)
		}
	}
	for name, want := range map[string]string{partition.SeedBackup: "backup", partition.SeedBackupKey: "key"} {
		if got, err := imagefile.ReadFile(image, partition.System, name); err != nil || string(got) != want {
			t.Errorf("%s = %q, %v; want %q", name, got, err, want)
		}
	}
}
