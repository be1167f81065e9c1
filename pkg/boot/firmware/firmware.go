// Package firmware updates a Raspberry Pi's firmware and U-Boot, which lie on CAIRN_SYS and so outside of the slots.
//
// The card holds two copies. The first has the usual file names, and the second has "b-" before them. A few lines at the
// top of config.txt choose one. An update writes the other copy, and a tryboot.txt that chooses it. The Pi reads that file
// for one boot when Linux asks it to (Raspberry Pi's documentation, "Fail-safe OS updates"). Only a confirmation changes
// config.txt, within one sector.
package firmware

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// Dir holds the firmware of the running release.
	Dir = "/usr/share/cairn/firmware"
	// IDFile holds the ID of a copy: IDLength hexadecimal digits of a hash over its files. The build also puts the ID at the
	// start of U-Boot's version, which tells Linux the copy that it came from.
	IDFile   = "id.txt"
	IDLength = 7
	// Choice begins the config.txt of a new card.
	Choice = heading + second

	heading = "# Leave the lines up to [all] as they are: cairnctl firmware changes them.\n"
	second  = `#os_prefix=b-
#start_file=b-start.elf
#fixup_file=b-fixup.dat
[pi4]
#start_file=b-start4.elf
#fixup_file=b-fixup4.dat
[all]
`
	uBootVersion = "/sys/firmware/devicetree/base/chosen/u-boot,version"
	model        = "/sys/firmware/devicetree/base/model"
)

// Card is the firmware of a running Pi. The exported fields are IDs.
type Card struct {
	Running   string `json:"running"`
	Confirmed string `json:"confirmed"` // starts after a power cut
	Spare     string `json:"spare"`     // empty unless the other copy is whole
	Release   string `json:"release"`   // comes with the running release

	disk     bootloader.Dir
	source   string
	prefix   string // of the spare's files
	switched string // a config.txt that chooses the spare
}

// Open reads the state of the machine whose root directory is root. It fails on anything but a Pi.
func Open(root string) (*Card, error) {
	if board, _ := os.ReadFile(filepath.Join(root, model)); !strings.HasPrefix(string(board), "Raspberry Pi") {
		return nil, errors.New("this machine is not a Raspberry Pi: its firmware comes from its maker")
	}
	c := &Card{disk: bootloader.Dir{Path: filepath.Join(root, layout.SystemMount)}, source: filepath.Join(root, Dir)}
	config, err := os.ReadFile(filepath.Join(c.disk.Path, "config.txt"))
	if err != nil {
		return nil, err
	}
	// Both choices have the same length, so that config.txt keeps its size and its place on the card.
	other, confirmed := heading+strings.ReplaceAll(second, "#", "\n"), ""
	if rest, ok := strings.CutPrefix(string(config), Choice); ok {
		c.prefix, c.switched = "b-", other+rest
	} else if rest, ok := strings.CutPrefix(string(config), other); ok {
		confirmed, c.switched = "b-", Choice+rest
	} else {
		return nil, fmt.Errorf("the first lines of the card's config.txt were changed: copy them from %s/config.txt", Dir)
	}
	id := func(path ...string) string {
		text, failed := os.ReadFile(filepath.Join(path...))
		if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
		return string(text[:min(len(text), IDLength)])
	}
	c.Running, c.Release = id(root, uBootVersion), id(c.source, IDFile)
	c.Confirmed, c.Spare = id(c.disk.Path, confirmed+IDFile), id(c.disk.Path, c.prefix+IDFile)
	return c, err
}

// OnTrial reports whether the machine has started from the spare copy.
func (c *Card) OnTrial() bool {
	return c.Spare != "" && c.Running == c.Spare && c.Running != c.Confirmed
}

// Update makes the release's firmware the spare copy, and writes tryboot.txt. After a power cut, call it again.
func (c *Card) Update() error {
	files, err := os.ReadDir(c.source)
	if err != nil {
		return err
	}
	return c.disk.Do(true, func() error {
		if err := c.write(c.prefix+IDFile, nil); err != nil {
			return err
		}
		for _, f := range files {
			shared := f.Name() == "config.txt" || f.Name() == "bootcode.bin" // the ROM knows one only
			if f.IsDir() || f.Name() == IDFile || shared {
				continue
			}
			data, err := os.ReadFile(filepath.Join(c.source, f.Name()))
			if err != nil {
				return err
			}
			if err := c.write(c.prefix+f.Name(), data); err != nil {
				return err
			}
		}
		if err := c.write("tryboot.txt", []byte(c.switched)); err != nil {
			return err
		}
		return c.write(c.prefix+IDFile, []byte(c.Release))
	})
}

// write replaces a file so that a power cut harms no other. FAT has no journal, so a folder must never name clusters
// that the allocation table calls free. On Linux, flushing a file writes its entry before the table, and flushing its
// folder writes the table without the file's new size.
func (c *Card) write(name string, data []byte) error {
	f, err := os.OpenFile(filepath.Join(c.disk.Path, name), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := errors.Join(atomicfile.SyncDir(c.disk.Path), f.Truncate(0), f.Sync()); err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, atomicfile.SyncDir(c.disk.Path), f.Sync())
}

// Confirm makes the copy on trial the one that always starts.
func (c *Card) Confirm() error {
	if !c.OnTrial() {
		return errors.New("no firmware is on trial: run 'cairnctl firmware update' and 'cairnctl reboot' first")
	}
	return c.disk.Do(true, func() error { return c.disk.Overwrite("config.txt", []byte(c.switched)) })
}
