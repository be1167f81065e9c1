package stage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/layout"
)

func TestCheckRoom(t *testing.T) {
	const path = layout.VolumesDir + "/pvc-1_shop_sales"
	for _, tt := range []struct {
		name    string
		mib     int64  // in the backup; the disk has 100
		there   string // a file on the machine
		refusal string
	}{
		{"a blank machine", 97, layout.VolumesDir + "/other", ""},
		{"too large", 101, layout.VolumesDir + "/other", "use a larger disk"},
		{"beside the old files", 94, path + "/sold", ""},
		{"no pod would start for a day", 97, path + "/sold", "keeps the volumes that it replaces"},
		{"the trash is no directory", 1, path + "/../.trash", "cannot go to the trash"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			if err := unix.Mount("tmpfs", root, "tmpfs", 0, "size=100m"); err != nil {
				t.Skipf("needs root: %v", err)
			}
			t.Cleanup(func() { _ = unix.Unmount(root, unix.MNT_DETACH) }) // TempDir reports what stays
			if err := os.MkdirAll(root+tt.there[:strings.LastIndexByte(tt.there, '/')], 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(root, tt.there), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			s := Stager{Root: root, Choice: Choice{Volumes: []backup.Volume{{Path: path, UsedBytes: tt.mib << 20}}}}
			err := s.checkRoom(backup.Header{})
			if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
				t.Errorf("checkRoom = %v; want the refusal %q", err, tt.refusal)
			}
		})
	}
}
