package disk

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/firmware"
	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// PiPackages are Debian's packages for the Pi. Package debian pins the version of the firmware.
var PiPackages = []string{"raspi-firmware", "u-boot-rpi"}

// RaspberryPi is the part of a Recipe that lets a Raspberry Pi start GRUB.
type RaspberryPi struct {
	Firmware []string          `yaml:"firmware"` // files of raspi-firmware
	UBoot    string            `yaml:"u_boot"`   // which of the builds in u-boot-rpi
	Boards   map[string]string `yaml:"boards"`   // the firmware's name of a model → the kernel's device tree
	// Backports are more Boards, which only the kernel of Debian's backports can run.
	Backports map[string]string `yaml:"backports"`
}

// WithBackports returns r with its Backports among its Boards.
func (r RaspberryPi) WithBackports() RaspberryPi {
	r.Boards = maps.Clone(r.Boards)
	maps.Copy(r.Boards, r.Backports)
	return r
}

// PiSources are the paths that the files of a RaspberryPi come from.
type PiSources struct {
	Packages    string // PiPackages, unpacked
	DeviceTrees string // the kernel's folder
	Config      string // config.txt
	Environment string // U-Boot's environment: lines of name=value, and comments
}

// Files are contents by slash-separated path.
type Files map[string][]byte

func (f Files) sorted() (list []fatFile) {
	for _, name := range slices.Sorted(maps.Keys(f)) {
		list = append(list, fatFile{name, f[name]})
	}
	return list
}

// Read returns Spec.Firmware. It has a copy of each board's device tree: U-Boot runs with that, and the kernel with its slot's.
func (r RaspberryPi) Read(from PiSources) (card Files, err error) {
	paths := map[string]string{
		"config.txt":            from.Config,
		"u-boot.bin":            filepath.Join(from.Packages, "usr/lib/u-boot", r.UBoot, "u-boot.bin"),
		"licenses/u-boot.txt":   filepath.Join(from.Packages, "usr/share/doc/u-boot-rpi/copyright"),
		"licenses/firmware.txt": filepath.Join(from.Packages, "usr/share/doc/raspi-firmware/copyright"),
	}
	for _, name := range r.Firmware {
		paths[name] = filepath.Join(from.Packages, "usr/lib/raspi-firmware", name)
	}
	for _, file := range r.Boards {
		paths[path.Base(file)] = filepath.Join(from.DeviceTrees, file)
	}
	card = Files{}
	for name, file := range paths {
		if card[name], err = os.ReadFile(file); err != nil {
			return nil, fmt.Errorf("raspberry_pi: %w", err)
		}
	}
	card["config.txt"] = append([]byte(firmware.Choice+"\n"), card["config.txt"]...)
	return card, errors.Join(setEnvironment(card["u-boot.bin"], from.Environment), setID(card))
}

// setID adds firmware.IDFile, and writes the ID over the year and month of the version that U-Boot tells Linux.
func setID(card Files) error {
	sum := sha256.New()
	for _, f := range card.sorted() {
		sum.Write(f.data)
	}
	card[firmware.IDFile] = hex.AppendEncode(nil, sum.Sum(nil))[:firmware.IDLength]
	versions := regexp.MustCompile(`\x0020\d\d\.\d\d-`).FindAll(card["u-boot.bin"], -1)
	if len(versions) != 1 {
		return fmt.Errorf("u-boot.bin has %d versions; expected 1", len(versions))
	}
	copy(versions[0][1:], card[firmware.IDFile])
	return nil
}

// setEnvironment replaces the environment that is compiled into U-Boot: strings that end with a zero, then an empty one.
// A file uboot.env would not do. U-Boot looks for it only on the first MMC controller, and on a Pi 4 that is the radio's.
func setEnvironment(uBoot []byte, file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	first := []byte("bootcmd=")
	if n := bytes.Count(uBoot, first); n != 1 {
		return fmt.Errorf("u-boot.bin has %d environments; expected 1", n)
	}
	room, _, _ := bytes.Cut(uBoot[bytes.Index(uBoot, first):], []byte{0, 0})
	clear(room)
	for i, line := range strings.Split(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		if !strings.Contains(line, "=") || len(line) >= len(room) {
			return fmt.Errorf("%s:%d: must be name=value in the %d bytes that are left", file, i+1, len(room))
		}
		room = room[copy(room, line)+1:]
	}
	return nil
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
