package install

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// ErrWhichDisk says that a machine has several disks to install on, and none is named.
var ErrWhichDisk = errors.New("name the disk to install on")

// Choose returns the disk with a name, such as sda, /dev/sda or a link to that. Without a name it returns the only disk.
func (s *System) Choose(disks []Disk, name string) (Disk, error) {
	switch {
	case len(disks) == 0:
		return Disk{}, errors.New("this machine has no other disk than the one that it runs from")
	case name == "" && len(disks) == 1:
		return disks[0], nil
	case name == "":
		return Disk{}, fmt.Errorf("%w; %s", ErrWhichDisk, s.List(disks))
	}
	path := name
	if target, err := filepath.EvalSymlinks(name); err == nil {
		path = target
	}
	if at := slices.IndexFunc(disks, func(d Disk) bool { return d.Path() == path || d.Name == path }); at >= 0 {
		return disks[at], nil
	}
	return Disk{}, fmt.Errorf("%q is not a disk to install on; %s", name, s.List(disks))
}

// List describes disks for a person who chooses one.
func (s *System) List(disks []Disk) string {
	list := "the disks, besides the one that this system runs from, are:"
	for _, d := range disks {
		holds := cmp.Or(d.Summary(), "blank")
		if s.Fits(d) != nil {
			holds += "; Cairn cannot run from it"
		}
		list += fmt.Sprintf("\n  %s  (%s)", d, holds)
	}
	return list
}

// Describe tells a person what they agree to.
func (a Action) Describe(d Disk, o Options) string {
	switch {
	case a == Keep && o.Config == nil:
		return fmt.Sprintf("%s holds Cairn. It gets this system, and keeps its data and its configuration.", d)
	case a == Keep:
		return fmt.Sprintf("%s holds Cairn. It gets this system and the new seed/config.yaml, and keeps its data.", d)
	case a == TakeOver:
		return fmt.Sprintf("%s holds k3OS. Cairn replaces it, and keeps its volumes, its cluster's objects and its configuration. It does not "+
			"keep container images and logs. See `cairnctl help k3os`.", d)
	}
	return fmt.Sprintf("ALL OF %s WILL BE ERASED:\n  %s", d, cmp.Or(strings.Join(d.Partitions, "\n  "), d.Summary(), "it is blank"))
}
