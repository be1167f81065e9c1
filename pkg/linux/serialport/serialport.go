// Package serialport finds stable names for USB serial devices. /dev/ttyUSB0 may be another device after each start.
//
// The names are those of udev's rules (60-serial.rules, systemd 257): pods and their charts expect them.
package serialport

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/devlink"
)

// Dir is where the links are.
const Dir = "/dev/serial"

var (
	usbInterface = regexp.MustCompile(`^[0-9]+-([0-9.]+):([0-9]+\.([0-9]+))$`) // bus-ports:configuration.interface
	pciFunction  = regexp.MustCompile(`^[0-9a-f]{4,}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]$`)
)

// Names returns the links below Dir for a terminal device, "by-id/..." by its maker and serial number, and "by-path/..." by the
// socket that it is plugged into. devPath is the device below sysRoot, as in DEVPATH of its event. A device that is not on USB has
// none.
func Names(sysRoot, devPath string) ([]string, error) {
	var iface []string // the match of usbInterface
	var device, pci, port string
	for dir := filepath.Clean("/" + devPath); dir != "/"; dir = filepath.Dir(dir) {
		base := filepath.Base(dir)
		if iface == nil {
			if text, err := read(sysRoot, dir, "port_number"); err != nil {
				return nil, err
			} else if port == "" {
				port = text
			}
			if iface = usbInterface.FindStringSubmatch(base); iface != nil {
				device = filepath.Dir(dir)
			}
		} else if pci == "" && pciFunction.MatchString(base) {
			pci = "pci-" + base + "-"
		}
	}
	if iface == nil {
		return nil, nil
	}
	id, err := identity(sysRoot, device)
	if err != nil {
		return nil, err
	}
	number := iface[3]
	if len(number) == 1 {
		number = "0" + number
	}
	byID, byPath := "by-id/usb-"+id+"-if"+number, "by-path/"+pci+"usb-0:"+iface[1]+":"+iface[2]
	if port != "" {
		byID, byPath = byID+"-port"+port, byPath+"-port"+port
	}
	return []string{byID, byPath}, nil
}

// identity joins maker, product and serial number. A device that lacks the texts has its numbers in their place.
func identity(sysRoot, device string) (string, error) {
	var parts []string
	for _, names := range [][]string{{"manufacturer", "idVendor"}, {"product", "idProduct"}, {"serial"}} {
		for _, name := range names {
			text, err := read(sysRoot, device, name)
			if err != nil {
				return "", err
			}
			if text != "" {
				parts = append(parts, devlink.Escape(text))
				break
			}
		}
	}
	return strings.Join(parts, "_"), nil
}

// read returns an attribute of sysfs without the spaces around it, "" if there is none.
func read(sysRoot, dir, name string) (string, error) {
	data, err := os.ReadFile(filepath.Join(sysRoot, dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(data)), err
}
