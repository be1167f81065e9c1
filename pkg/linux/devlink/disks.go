package devlink

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

// Disks keeps the links to disks and their partitions. Several goroutines may use it.
type Disks struct {
	Sys string // "/sys"
	Dir string // "/dev/disk"

	mu   sync.Mutex        // guards made
	made map[string]string // the device of each link
}

// Update makes the links match the disks that are there. Of two disks with the same name, such as two paths to one volume, the first
// gets the link. Update removes no link that others have made.
func (d *Disks) Update() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	devices, err := blockdev.Scan(d.Sys)
	if err != nil {
		return err
	}
	want := map[string]string{}
	ofDisk := map[string][]string{}
	for _, device := range devices {
		suffix := fmt.Sprint("-part", device.Number)
		if device.Number == 0 { // its partitions follow
			ofDisk[device.Disk], suffix = diskNames(d.Sys, device.Name), ""
		}
		for _, name := range ofDisk[device.Disk] {
			if want[name+suffix] == "" {
				want[name+suffix] = device.Name
			}
		}
	}
	var errs []error
	for name := range d.made {
		if want[name] != "" {
			continue
		}
		if err := os.Remove(filepath.Join(d.Dir, name)); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	for name, device := range want {
		if d.made[name] == device {
			continue
		}
		if err := Link(d.Dir, device, []string{name}); err != nil {
			errs = append(errs, err)
			delete(want, name)
		}
	}
	d.made = want
	return errors.Join(errs...)
}

var (
	card = regexp.MustCompile(`^mmcblk\d+$`) // and not the boot areas of an eMMC
	// iSCSI matches the path of a volume in sysfs: the session's folder, its number, and the LUN.
	iSCSI = regexp.MustCompile(`^(.*/session(\d+))/target[\d:]+/\d+:\d+:\d+:(\d+)$`)
)

// diskNames returns a disk's links, after udev's 60-persistent-storage.rules (systemd 257). It has those that sysfs tells.
func diskNames(sys, disk string) (names []string) {
	dir := filepath.Join(sys, "class/block", disk)
	byID := func(prefix string, parts ...string) {
		for i, part := range parts {
			if parts[i] = Escape(part); part == "" {
				return
			}
		}
		names = append(names, "by-id/"+prefix+strings.Join(parts, "_"))
	}
	switch {
	case strings.HasPrefix(disk, "sd"):
		switch kind, id, _ := strings.Cut(attribute(dir, "device/wwid"), "."); kind {
		case "naa":
			byID("wwn-0x", id)
			byID("scsi-3", id) // the digit is the type of the designator in SCSI's page 0x83
		case "eui":
			byID("scsi-2", id)
		}
		if name := iSCSIName(dir); name != "" {
			names = append(names, "by-path/"+name)
		}
	case strings.HasPrefix(disk, "nvme"):
		model, serial := attribute(dir, "device/model"), attribute(dir, "device/serial")
		byID("nvme-", attribute(dir, "wwid"))
		byID("nvme-", model, serial)
		byID("nvme-", model, serial, attribute(dir, "nsid"))
	case strings.HasPrefix(disk, "vd"):
		byID("virtio-", attribute(dir, "serial"))
	case card.MatchString(disk):
		byID("mmc-", attribute(dir, "device/name"), attribute(dir, "device/serial"))
	}
	return names
}

// iSCSIName returns the name for which the kubelet waits after it has logged in to a target, or "" for another kind of disk.
func iSCSIName(dir string) string {
	device, _ := filepath.EvalSymlinks(filepath.Join(dir, "device")) // "" if it is gone
	match := iSCSI.FindStringSubmatch(device)
	if match == nil {
		return ""
	}
	session, number, lun := match[1], match[2], match[3]
	connection := fmt.Sprintf("%s/connection%s:0/iscsi_connection/connection%[2]s:0", session, number)
	address, port := attribute(connection, "persistent_address"), attribute(connection, "persistent_port")
	target := attribute(session, "iscsi_session/session"+number+"/targetname")
	if address == "" || port == "" || target == "" {
		return ""
	}
	return Escape(fmt.Sprintf("ip-%s:%s-iscsi-%s-lun-%s", address, port, target, lun))
}

// attribute returns a file of sysfs without the spaces around it. It returns "" after any error: that is how drivers say that a disk
// has no such value.
func attribute(dir, name string) string {
	data, _ := os.ReadFile(filepath.Join(dir, name))
	return strings.TrimSpace(string(data))
}
