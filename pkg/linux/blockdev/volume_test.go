package blockdev

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestVolumeLabel(t *testing.T) {
	for command, want := range map[string]string{
		"mkfs.vfat -C -n cidata image 128":                "cidata vfat",
		"mkfs.vfat -C -F 32 -n CIDATA image 40000":        "CIDATA vfat",
		"genisoimage -V cidata -J -R -m image -o image .": "cidata iso9660",
		"truncate -s 1M image":                            " ",
	} {
		t.Run(command, func(t *testing.T) {
			argv := strings.Fields(command)
			if _, err := exec.LookPath(argv[0]); err != nil {
				t.Skip(err)
			}
			cmd := exec.Command(argv[0], argv[1:]...)
			cmd.Dir = t.TempDir()
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			f, err := os.Open(filepath.Join(cmd.Dir, "image"))
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if label, fsType := VolumeLabel(f); label+" "+fsType != want {
				t.Errorf("VolumeLabel = %q, %q; want %q", label, fsType, want)
			}
		})
	}
	if label, _ := VolumeLabel(bytes.NewReader(nil)); label != "" {
		t.Errorf("VolumeLabel of an empty drive = %q", label)
	}
}
