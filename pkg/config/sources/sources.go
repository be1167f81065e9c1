// Package sources finds the config files that configure a machine.
package sources

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Places of the config files on a machine.
const (
	System   = layout.SystemMount // the partition CAIRN_SYS
	Owner    = layout.StateDir + "/config.yaml"
	UserData = layout.StateDir + "/config/user-data" // the copy of a data source's config file
	Dir      = layout.StateDir + "/config.d"
	// Restored is the configuration from a backup. All other sources win over it.
	Restored = layout.StateDir + "/config/restored.yaml"
	// Trial takes the place of Owner while it exists. It is in memory, so no boot finds it.
	Trial = layout.RunDir + "/config-on-trial.yaml"
	// Effective is the merged config file, which init writes for the other processes.
	Effective = layout.RunDir + "/config.yaml"
	// ContainerLine has the command line of a machine in a container, whose /proc/cmdline is the host's. Who starts it writes the file.
	ContainerLine = layout.RunDir + "/cmdline"
	// substitutes has the texts of Substitute, named by the SHA-256 of the text that each stands for. It is in memory.
	substitutes = layout.RunDir + "/config-converted"
	// SeedCopy takes the place of System on an encrypted machine. Its first boot has moved the seed there.
	SeedCopy = layout.StateDir + "/encryption/system"
	// Unlocked exists if init has opened the data partition through dm-crypt. It says by what: see status.ByTPM.
	Unlocked = layout.RunDir + "/unlocked"
)

// Encrypted reports whether the machine whose root directory is root runs on an encrypted data partition. Such a machine obeys
// nothing outside of that partition. No setting can change the answer.
func Encrypted(root string) bool {
	_, err := os.Stat(filepath.Join(root, Unlocked))
	return !errors.Is(err, fs.ErrNotExist)
}

// SeedRoot returns the folder below root that has the folder seed: System, or SeedCopy on an encrypted machine.
func SeedRoot(root string) string {
	if Encrypted(root) {
		return filepath.Join(root, SeedCopy)
	}
	return filepath.Join(root, System)
}

// CommandLine returns the kernel's command line as a source. It is empty on an encrypted machine.
func CommandLine(root string, line cmdline.Line) config.Source {
	if Encrypted(root) {
		line = cmdline.Line{}
	}
	return config.CommandLine(line)
}

// besideSeed are the files that belong beside the seed, and are no config files.
var besideSeed = []string{"readme.txt", "backup.age", "backup.key"}

// Next is Find with the command line of the kernel that runs: it returns what the machine's next boot reads.
func Next(root string) ([]config.Source, []string, error) {
	line, err := cmdline.Read(filepath.Join(root, ContainerLine))
	if err != nil {
		line, _ = cmdline.Read(filepath.Join(root, cmdline.Path)) // empty if it cannot be read
	}
	return Find(root, line)
}

// Find returns the config files below root and the kernel command line. Later ones win. The warnings name files that look like
// config files and are not read. Beside an error it returns the config files that it could read.
func Find(root string, line cmdline.Line) (all []config.Source, warnings []string, err error) {
	all, warnings, err = find(root, line)
	if s, err := config.ReadSource(filepath.Join(root, Trial)); err == nil {
		all = WithOwners(all, root, s)
	}
	if s, err := config.ReadSource(filepath.Join(root, BundleTrial)); err == nil {
		all = WithBundle(all, root, s.Data)
	}
	generation.MarkAccepted(filepath.Join(root, generation.Dir), all)
	for i, s := range all {
		all[i] = substituted(root, s)
	}
	all, ignored := withoutRemoved(root, all)
	return all, append(warnings, ignored...), err
}

// Applied returns the file Owner below root as Find reads it, also during a trial. It has no Data if the file is missing.
func Applied(root string) (config.Source, error) {
	path := filepath.Join(root, Owner)
	s, err := config.ReadSource(path)
	if errors.Is(err, fs.ErrNotExist) {
		return config.Source{Name: path}, nil
	}
	return substituted(root, s), err
}

func substituted(root string, s config.Source) config.Source {
	if text, err := os.ReadFile(substituteOf(root, s.Data)); err == nil {
		s.Data = text
	}
	return s
}

// Stored returns the config files below root that can be read, as they are on the disk.
func Stored(root string) []config.Source {
	all, _, _ := find(root, cmdline.Line{})
	return slices.DeleteFunc(all, func(s config.Source) bool { return s.Name == config.CommandLineName })
}

// Substitute makes Find return text for a config file whose content is stored, until the next boot. A release on trial reads the
// files of the release before that way, which must find them unchanged after a rollback.
func Substitute(root string, stored, text []byte) error {
	if err := os.MkdirAll(filepath.Join(root, substitutes), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(substituteOf(root, stored), text, 0o600)
}

func substituteOf(root string, stored []byte) string {
	return filepath.Join(root, substitutes, fmt.Sprintf("%x", sha256.Sum256(stored)))
}

func find(root string, line cmdline.Line) (all []config.Source, warnings []string, err error) {
	add := func(path string) {
		s, bad := config.ReadSource(path)
		if bad == nil {
			all = append(all, s)
		} else if !errors.Is(bad, fs.ErrNotExist) {
			err = errors.Join(err, bad)
		}
	}
	add(filepath.Join(root, Restored))
	seedRoot := SeedRoot(root)
	imaged := Imaged(seedRoot)
	for _, path := range slices.Concat(imaged, NoCloud(filepath.Join(root, VolumeCopy))) {
		add(path)
	}
	seeds := slices.DeleteFunc(Seeds(seedRoot), func(path string) bool { return slices.Contains(imaged, path) })
	for i, path := range seeds {
		switch {
		case i == 0 && path != filepath.Join(seedRoot, "seed/config.yaml"):
			warnings = append(warnings, path+" is read in the place of seed/config.yaml; give it that name")
			if len(seeds) > 1 {
				err = fmt.Errorf("%s: the seed has several config files, and none is seed/config.yaml; give one that name", strings.Join(seeds, ", "))
			}
		case i > 0:
			warnings = append(warnings, path+" is not read: the seed has one config file, seed/config.yaml")
			continue
		}
		add(path)
	}
	for _, path := range files(filepath.Join(seedRoot, "seed")) {
		if name := strings.ToLower(filepath.Base(path)); !meant(name) && !slices.Contains(besideSeed, name) {
			warnings = append(warnings, path+" is not read: the seed's config file is seed/config.yaml")
		}
	}
	if Encrypted(root) {
		warnings = append(warnings, outsideWarnings(filepath.Join(root, System))...)
	}
	all = append(all, CommandLine(root, line))
	add(filepath.Join(root, Owner))
	add(filepath.Join(root, UserData))
	for _, path := range files(filepath.Join(root, Dir)) {
		if ext := strings.ToLower(filepath.Ext(path)); ext == ".yaml" || ext == ".yml" {
			add(path)
		} else {
			warnings = append(warnings, path+" is not read: its name must end in .yaml")
		}
	}
	for _, path := range files(filepath.Join(root, filepath.Dir(Owner))) {
		if name := filepath.Base(path); name != filepath.Base(Owner) && strings.HasPrefix(name, "config.y") {
			warnings = append(warnings, path+" is not read: its name must be "+filepath.Base(Owner))
		}
	}
	return all, warnings, err
}

// outsideWarnings names what somebody has put on the CAIRN_SYS of an encrypted machine.
func outsideWarnings(system string) (warnings []string) {
	paths := slices.Concat(Seeds(system), Imaged(system), files(filepath.Join(system, "seed")), files(filepath.Join(system, "seed/images")))
	for _, path := range slices.Compact(slices.Sorted(slices.Values(paths))) {
		warnings = append(warnings, fmt.Sprintf("%q is not read: an encrypted machine obeys nothing outside of its encrypted partition", path))
	}
	return warnings
}

// AroundOwners returns what Find has found before and after the place of Owner or Trial.
func AroundOwners(all []config.Source, root string) (before, after []config.Source) {
	all = slices.DeleteFunc(slices.Clone(all), func(have config.Source) bool {
		return slices.Contains([]string{filepath.Join(root, Owner), filepath.Join(root, Trial), filepath.Join(root, AccessFile)}, have.Name)
	})
	at := 1 + slices.IndexFunc(all, func(have config.Source) bool { return have.Name == config.CommandLineName })
	return all[:at], all[at:]
}

// WithOwners returns what Find would find with s in the place of Owner or Trial. all is what it has found.
func WithOwners(all []config.Source, root string, s config.Source) []config.Source {
	before, after := AroundOwners(all, root)
	all, _ = withoutRemoved(root, slices.Concat(before, []config.Source{s}, after))
	return all
}

// Seeds returns the files on a mounted CAIRN_SYS that their owner may have meant as seed/config.yaml, that one first.
func Seeds(system string) (paths []string) {
	for _, path := range slices.Concat(files(filepath.Join(system, "seed")), files(system)) {
		switch name := strings.ToLower(filepath.Base(path)); {
		case name == "config.yaml" && filepath.Dir(path) != system: // FAT ignores case
			paths = slices.Insert(paths, 0, filepath.Join(system, "seed/config.yaml"))
		case meant(name):
			paths = append(paths, path)
		}
	}
	return paths
}

// meant reports whether a file's name is that of a config file, also with the .txt that an editor added. A name such as config.yaml.off
// is not: its owner has put the config file aside.
func meant(name string) bool {
	name = strings.TrimSuffix(name, ".txt")
	return strings.HasSuffix(name, ".yaml") || strings.HasSuffix(name, ".yml") || name == "user-data"
}

// files lists the files in dir by name, without hidden ones: macOS leaves ._config.yaml beside config.yaml.
func files(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir) // a folder that is missing has none
	for _, e := range entries {
		if !e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}
