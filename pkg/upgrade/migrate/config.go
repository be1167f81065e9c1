package migrate

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Every release refuses keys that it does not know, so no config file can serve two formats. During a trial the files stay as they
// are, and package sources reads converted copies in memory.

// Config returns the text of a config file of any format as this release reads it.
func Config(text []byte) []byte { return configAfter(First, text) }

func configAfter(f Format, text []byte) []byte {
	for _, step := range after(f) {
		if step.config != nil {
			text = step.config(text)
		}
	}
	return text
}

func (m Machine) convertConfig(f Format) error {
	err := m.eachOldConfig(f, func(old config.Source, text []byte) error { return sources.Substitute(m.Root, old.Data, text) })
	return errors.Join(err, m.addGeneration(f))
}

func (m Machine) finishConfig(f Format) error {
	if err := m.eachOldConfig(f, m.writeConfig); err != nil {
		return err
	}
	return m.generations().Rewrite(func(text []byte) []byte { return configAfter(f, text) })
}

// eachOldConfig calls do with each config file that needs a conversion, and its new text.
func (m Machine) eachOldConfig(f Format, do func(old config.Source, text []byte) error) error {
	for _, old := range sources.Stored(m.Root) {
		text := configAfter(f, old.Data)
		if bytes.Equal(text, old.Data) {
			continue
		}
		if err := do(old, text); err != nil {
			return fmt.Errorf("convert %s: %w", old.Name, err)
		}
	}
	return nil
}

// writeConfig replaces a config file. On the FAT of CAIRN_SYS it writes in place: with the same length, that changes no table.
func (m Machine) writeConfig(old config.Source, text []byte) error {
	system := bootloader.Dir{Path: m.path(sources.System)}
	if name, err := filepath.Rel(system.Path, old.Name); err == nil && filepath.IsLocal(name) {
		return system.Do(true, func() error { return system.Overwrite(name, text) })
	}
	path, err := filepath.EvalSymlinks(old.Name)
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, text, info.Mode().Perm())
}

func (m Machine) generations() generation.Store {
	return generation.Store{Dir: m.path(generation.Dir), Schema: release.ConfigSchema}
}

// addGeneration keeps a converted copy of the newest generation, for a machine whose config files are wrong. The earlier release skips
// the copy, because that has a newer schema.
func (m Machine) addGeneration(f Format) error {
	kept := m.generations()
	all, _ := kept.List() // what cannot be read needs no conversion
	i := slices.IndexFunc(all, func(g generation.Generation) bool { return g.Schema <= kept.Schema })
	if i < 0 {
		return nil
	}
	newest := all[i]
	if !newest.Convert(func(text []byte) []byte { return configAfter(f, text) }) {
		return nil
	}
	kept.Release = newest.Release
	_, err := kept.Keep(newest.Sources, newest.Kept)
	return err
}
