package disk

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// RaspberryPi is the part of a Recipe that lets a Raspberry Pi start GRUB.
type RaspberryPi struct {
	Packages []string          `yaml:"packages"` // Debian's, with the firmware and U-Boot
	Files    map[string]string `yaml:"files"`    // name on CAIRN_SYS → file of the packages
	Boards   map[string]string `yaml:"boards"`   // the firmware's name of a model → the kernel's device tree
}

// PiSources are the paths that the files of a RaspberryPi come from.
type PiSources struct {
	Packages    string // the unpacked packages
	DeviceTrees string // the kernel's folder
	Config      string // config.txt
	UBoot       string // U-Boot's environment: lines of name=value, and comments
}

// Files are contents by slash-separated path.
type Files map[string][]byte

func (f Files) sorted() (list []fatFile) {
	for _, name := range slices.Sorted(maps.Keys(f)) {
		list = append(list, fatFile{name, f[name]})
	}
	return list
}

// Read returns Spec.Firmware and Spec.DeviceTrees. Both have each device tree: U-Boot runs with the firmware's copy, and
// the kernel with its slot's.
func (r RaspberryPi) Read(from PiSources) (firmware, deviceTrees Files, err error) {
	paths := map[string]string{"config.txt": from.Config, "uboot.env": from.UBoot}
	for name, file := range r.Files {
		paths[name] = filepath.Join(from.Packages, file)
	}
	for _, file := range r.Boards {
		paths[path.Base(file)] = filepath.Join(from.DeviceTrees, file)
	}
	firmware, deviceTrees = Files{}, Files{}
	for name, file := range paths {
		if firmware[name], err = os.ReadFile(file); err != nil {
			return nil, nil, fmt.Errorf("raspberry_pi: %w", err)
		}
	}
	for model, file := range r.Boards {
		deviceTrees["dtb/"+model+".dtb"] = firmware[path.Base(file)]
	}
	if firmware["uboot.env"], err = uBootEnvironment(string(firmware["uboot.env"])); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", from.UBoot, err)
	}
	return firmware, deviceTrees, nil
}

// uBootEnvironment encodes variables as U-Boot's mkenvimage(1) does: a CRC-32, then strings that end with a zero.
func uBootEnvironment(text string) ([]byte, error) {
	const size = 0x4000 - crc32.Size // CONFIG_ENV_SIZE of the Pi's U-Boot
	var data []byte
	for i, line := range strings.Split(text, "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		if data = append(data, line+"\x00"...); !strings.Contains(line, "=") || len(data) >= size {
			return nil, fmt.Errorf("line %d: want name=value, and less than %d bytes in all", i+1, size)
		}
	}
	data = append(data, make([]byte, size-len(data))...)
	return append(binary.LittleEndian.AppendUint32(nil, crc32.ChecksumIEEE(data)), data...), nil
}

// writeHybridMBR lists CAIRN_SYS in the MBR, too: the ROM of a Pi 3 or older knows no GPT. The second entry tells all
// others that there is one. No entry depends on the disk's size, so a machine never writes this sector.
func writeHybridMBR(f *os.File, system partition.Partition) error {
	const entries, fat32, protective = 446, 0x0c, 0xee
	entry := func(kind byte, start, size int64) []byte {
		e := []byte{0, 0xfe, 0xff, 0xff, kind, 0xfe, 0xff, 0xff} // not active; no cylinders and heads
		e = binary.LittleEndian.AppendUint32(e, uint32(start/sectorSize))
		return binary.LittleEndian.AppendUint32(e, uint32(size/sectorSize))
	}
	_, err := f.WriteAt(append(entry(fat32, system.Start, system.Size), entry(protective, sectorSize, system.Start-sectorSize)...), entries)
	return err
}
