package sources

import (
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/nocloud"
	"github.com/cairn-os/cairn/pkg/layout"
)

// VolumeCopy is the folder with the files of a volume labelled cidata, as they were there. It is the machine's seed, so it outlasts the
// volume and a factory reset.
const VolumeCopy = layout.StateDir + "/config/cidata"

// NoCloud returns the paths of cloud-init's files in dir. Later ones win.
func NoCloud(dir string) (paths []string) {
	for _, name := range nocloud.Files {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// Imaged returns the paths of the files that Raspberry Pi Imager has written to a mounted CAIRN_SYS. A lone user-data is none of
// them: that is one of the Seeds.
func Imaged(system string) []string {
	paths := NoCloud(system)
	if slices.Equal(paths, []string{filepath.Join(system, nocloud.UserData)}) {
		return nil
	}
	return paths
}

// FromVolume reports whether the source with that name is in the VolumeCopy below root.
func FromVolume(root, name string) bool { return filepath.Dir(name) == filepath.Join(root, VolumeCopy) }

// Claim says who has configured a machine so far.
type Claim struct {
	Seeded  bool // a source other than the VolumeCopy says something
	Copied  bool // there is a VolumeCopy
	Settled bool // it has run with a configuration that said something, also before a factory reset
}

// ClaimOf returns the claim on the machine below root. all are its sources.
func ClaimOf(root string, all []config.Source) Claim {
	says := func(s config.Source) bool { return len(s.Data) > 0 || len(s.Params) > 0 }
	kept, err := generation.Store{Dir: filepath.Join(root, generation.Dir), Schema: math.MaxInt}.List()
	c := Claim{
		Seeded:  slices.ContainsFunc(all, func(s config.Source) bool { return says(s) && !FromVolume(root, s.Name) }),
		Copied:  len(NoCloud(filepath.Join(root, VolumeCopy))) > 0,
		Settled: err != nil || slices.ContainsFunc(kept, func(g generation.Generation) bool { return slices.ContainsFunc(g.Sources, says) }),
	}
	for _, credential := range loadAccess(root) {
		c.Settled = c.Settled || len(credential.Values) > 0
	}
	return c
}

// Drive is what decides who may have written a volume.
type Drive struct {
	Hypervisor bool // the machine is virtual, and the drive is not on USB
	ReadOnly   bool // as a CD is: no pod has written it
}

// Admits reports whether a volume in d may configure the machine. Whoever can plug in a drive gets only a machine that nobody has
// configured. A hypervisor may add to a seed at the first boot, and later change what it gave.
func (c Claim) Admits(d Drive) bool {
	if c.Settled {
		return c.Copied && d.Hypervisor && d.ReadOnly
	}
	return !c.Seeded || d.Hypervisor
}
