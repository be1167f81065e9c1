// Package hardware reads a machine's serial number, its temperature, its load, and how much of its disk and memory is free.
package hardware

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/loadavg"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
)

// Read returns what the machine below root tells. What it does not tell stays zero: most virtual machines have no sensor.
func Read(root string) status.Hardware {
	h := status.Hardware{Serial: serial(root), TemperatureC: temperature(root)}
	h.MemoryBytes, _ = meminfo.Field(filepath.Join(root, meminfo.Path), "MemTotal")
	h.MemoryFreeBytes, _ = meminfo.Field(filepath.Join(root, meminfo.Path), "MemAvailable")
	h.Load, _ = loadavg.Read(filepath.Join(root, loadavg.Path))
	var disk unix.Statfs_t
	if unix.Statfs(filepath.Join(root, "/var"), &disk) == nil {
		h.DiskBytes, h.DiskFreeBytes = int64(disk.Blocks)*int64(disk.Bsize), int64(disk.Bavail)*int64(disk.Bsize)
	}
	return h
}

// placeholders are what makers leave in the firmware in the place of a serial number, in lower case.
var placeholders = []string{"", "0", "none", "n/a", "default string", "not specified", "not applicable", "system serial number", "to be filled by o.e.m."}

func serial(root string) string {
	for _, path := range []string{"/sys/class/dmi/id/product_serial", "/sys/class/dmi/id/board_serial", "/sys/firmware/devicetree/base/serial-number"} {
		if text := attribute(filepath.Join(root, path)); !slices.Contains(placeholders, strings.ToLower(text)) {
			return text
		}
	}
	return ""
}

// Model returns the maker and the name of the machine below root, or "".
func Model(root string) string {
	var words []string
	for _, path := range []string{"/sys/class/dmi/id/sys_vendor", "/sys/class/dmi/id/product_name"} {
		if text := attribute(filepath.Join(root, path)); !slices.Contains(placeholders, strings.ToLower(text)) {
			words = append(words, text)
		}
	}
	return cmp.Or(attribute(filepath.Join(root, "/sys/firmware/devicetree/base/model")), strings.Join(words, " "))
}

// processorSensors are the hwmon drivers of processors. Others are not read: that may wake a disk, and unconnected inputs tell nonsense.
var processorSensors = []string{"coretemp", "k10temp"}

// maxMillidegrees is more than a running machine can have. A sensor that tells it is broken.
const maxMillidegrees = 126_000

// temperature returns that of the hottest thermal zone or processor, in degrees Celsius.
func temperature(root string) *float64 {
	sensors := glob(root, "/sys/class/thermal/thermal_zone*/temp")
	for _, chip := range glob(root, "/sys/class/hwmon/hwmon*") {
		if slices.Contains(processorSensors, attribute(filepath.Join(chip, "name"))) {
			sensors = append(sensors, glob(chip, "temp*_input")...)
		}
	}
	var readings []int
	for _, sensor := range sensors {
		if millidegrees, err := strconv.Atoi(attribute(sensor)); err == nil && millidegrees < maxMillidegrees {
			readings = append(readings, millidegrees)
		}
	}
	if len(readings) == 0 {
		return nil
	}
	return new(float64(slices.Max(readings)) / 1000)
}

func glob(dir, pattern string) []string {
	paths, _ := filepath.Glob(filepath.Join(dir, pattern)) // the patterns are valid
	return paths
}

// attribute returns the printable text of a file in /sys, or "" if it cannot be read.
func attribute(path string) string {
	data, _ := os.ReadFile(path) // each is optional
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, string(data)))
}
