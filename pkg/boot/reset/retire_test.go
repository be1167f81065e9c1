package reset

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/fat32"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// TestWipe has files in the place of partitions. A folder stands for the mounted CAIRN_SYS, whose free space has an earlier seed.
func TestWipe(t *testing.T) {
	const planted, systemSize = "planted secret, ", 40 * partition.MiB
	dir := t.TempDir()
	d := Disk{System: bootloader.Dir{Path: dir + "/sys"}, SystemDevice: dir + "/system", Data: dir + "/data", Spare: dir + "/spare"}
	system, err := os.Create(d.SystemDevice)
	if err != nil {
		t.Fatal(err)
	}
	defer system.Close()
	secrets := bytes.Repeat([]byte(planted), 4*partition.MiB/len(planted))
	err = system.Truncate(systemSize)
	_, errFAT := fat32.Create(file.New(system, false), systemSize, 0, 512, partition.System, true)
	_, errFree := system.WriteAt([]byte(planted), systemSize/2)
	if err := errors.Join(err, errFAT, errFree, os.WriteFile(d.Data, secrets, 0o600), os.WriteFile(d.Spare, secrets, 0o600), os.MkdirAll(dir+"/sys/seed", 0o700),
		os.WriteFile(dir+"/sys/seed/config.yaml", []byte(planted), 0o600), os.Link(dir+"/sys/seed/config.yaml", dir+"/clusters")); err != nil {
		t.Fatal(err)
	}
	ctx, cut := context.WithCancel(t.Context())
	defer cut()
	if _, err := d.Wipe(ctx, func(format string, args ...any) {
		if strings.Contains(fmt.Sprintf(format, args...), "50%") {
			cut()
		}
	}); !errors.Is(err, context.Canceled) {
		t.Fatalf("Wipe = %v; want it cut at 50%%", err)
	}
	for _, want := range []bool{true, false} {
		if wiped, err := d.Wipe(t.Context(), t.Logf); err != nil || wiped != want {
			t.Fatalf("Wipe = %v, %v; want %v", wiped, err, want)
		}
	}
	for _, path := range []string{d.SystemDevice, d.Data, d.Spare, dir + "/clusters"} {
		if data, err := os.ReadFile(path); err != nil || bytes.Contains(data, []byte(planted)) {
			t.Errorf("%s still has the secret, or: %v", path, err)
		}
	}
	if left, _ := os.ReadDir(dir + "/sys/seed"); len(left) > 0 {
		t.Errorf("the seed still has %v", left)
	}
}
