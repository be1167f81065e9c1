package hardware

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

func TestRead(t *testing.T) {
	for name, tt := range map[string]struct {
		files map[string]string
		want  status.Hardware
	}{
		"nothing": {},
		"PC": {map[string]string{
			"proc/meminfo":                    "MemTotal:        2048 kB\nMemFree:  16 kB\nMemAvailable:    1024 kB\n",
			"sys/class/dmi/id/product_serial": "To Be Filled By O.E.M.\n", "sys/class/dmi/id/board_serial": "PF25 \n",
			"sys/class/thermal/thermal_zone0/temp": "27800\n", "sys/class/thermal/thermal_zone1/temp": "127000\n",
			"sys/class/hwmon/hwmon0/name": "k10temp\n", "sys/class/hwmon/hwmon0/temp1_input": "54500\n",
			"sys/class/hwmon/hwmon1/name": "nct6775\n", "sys/class/hwmon/hwmon1/temp1_input": "110000\n",
		}, status.Hardware{Serial: "PF25", TemperatureC: new(54.5), MemoryBytes: 2 << 20, MemoryFreeBytes: 1 << 20}},
		"board in a cold store": {map[string]string{
			"sys/firmware/devicetree/base/serial-number": "10000000abcd\x00", "sys/class/thermal/thermal_zone0/temp": "-2000\n",
		}, status.Hardware{Serial: "10000000abcd", TemperatureC: new(-2.0)}},
	} {
		root := t.TempDir()
		for path, text := range tt.files {
			if err := os.MkdirAll(filepath.Dir(filepath.Join(root, path)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(root, path), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if diff := cmp.Diff(tt.want, Read(root)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestDisk(t *testing.T) {
	if h := Read("/"); h.DiskFreeBytes <= 0 || h.DiskFreeBytes > h.DiskBytes {
		t.Errorf("%d of %d bytes are free; want a part of this machine's disk", h.DiskFreeBytes, h.DiskBytes)
	}
}
