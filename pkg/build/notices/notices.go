// Package notices collects what must be published with binaries: the licence texts of their parts, and the list of their
// sources. A part without a licence text is an error.
//
// The texts go into a folder:
//
//	debian/NAME_VERSION/copyright   of each Debian package
//	debian/common-licenses/         the texts that those files refer to, such as GPL-2
//	go/MODULE@VERSION/              the licence and notice files of each Go module, and of Go itself as stdlib
package notices

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/progress"
)

// Collection holds the notices of several images and programs, each part once.
type Collection struct {
	dir     string
	sources map[string]bool // the lines of Sources
}

// New returns a collection that writes licence texts into dir.
func New(dir string) *Collection { return &Collection{dir: dir, sources: map[string]bool{}} }

// Sources returns a sorted line for each source: "debian NAME VERSION" for a source package, and "go PATH VERSION SUM" for a
// module. Go itself has no sum.
func (c *Collection) Sources() []string { return slices.Sorted(maps.Keys(c.sources)) }

// AddImage adds all parts of an image. The archive is that of the image's target.
func (c *Collection) AddImage(ctx context.Context, archive *debian.Archive, m image.Manifest) (err error) {
	defer progress.FromContext(ctx).Start("licences: collect those of " + m.Target).Done(&err)
	for _, p := range m.DebianPackages() {
		if err := c.addPackage(ctx, archive, p); err != nil {
			return err
		}
	}
	if err := c.addCommonLicenses(ctx, archive); err != nil {
		return err
	}
	if err := c.addDqlite(ctx, archive); err != nil {
		return err
	}
	if err := c.addModules(ctx, m.DataModules); err != nil {
		return err
	}
	return c.AddPrograms(ctx, m.Programs)
}

func (c *Collection) addPackage(ctx context.Context, archive *debian.Archive, p debian.Package) error {
	sources, err := archive.Sources(ctx, p)
	if err != nil {
		return err
	}
	for _, s := range sources {
		c.addSource("debian", s.Name, s.Version)
	}
	file := copyrightFile(p.Name, p.Version)
	if _, err := os.Stat(filepath.Join(c.dir, file)); err == nil {
		return nil // another target has the package too
	}
	text, err := archive.Copyright(ctx, p)
	if err != nil {
		return err
	}
	return c.write(file, text)
}

func (c *Collection) addCommonLicenses(ctx context.Context, archive *debian.Archive) error {
	texts, err := archive.CommonLicenses(ctx)
	if err != nil {
		return err
	}
	for name, text := range texts {
		if err := c.write("debian/common-licenses/"+name, text); err != nil {
			return err
		}
	}
	return nil
}

// addDqlite adds the one source package that the build compiles itself.
func (c *Collection) addDqlite(ctx context.Context, archive *debian.Archive) error {
	dir, version, err := archive.Source(ctx, "dqlite")
	if err != nil {
		return err
	}
	c.addSource("debian", "dqlite", version)
	return c.copy(copyrightFile("dqlite", version), filepath.Join(dir, "debian/copyright"))
}

// copyrightFile leaves out the version's epoch, as Debian's file names do: not every file system allows its colon.
func copyrightFile(name, version string) string {
	return "debian/" + name + "_" + version[strings.IndexByte(version, ':')+1:] + "/copyright"
}

func (c *Collection) addSource(fields ...string) { c.sources[strings.Join(fields, " ")] = true }

func (c *Collection) copy(name, from string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return c.write(name, text)
}

func (c *Collection) write(name string, text []byte) error {
	path := filepath.Join(c.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}
