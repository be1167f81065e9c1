package rootfs

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/build/yamlfile"
)

// Recipe is images/root.yaml: what a root file system holds beside
// our own programs and overlay/.
type Recipe struct {
	// Packages are Debian's; what they depend on comes along, save Without.
	Packages []string `yaml:"packages"`
	Without  []string `yaml:"without"`
	// Remove lists path.Match patterns of what is deleted after unpacking.
	Remove []string `yaml:"remove"`
	// Keep lists data files that stay although Remove matches them. If one with a version in its name is gone, its other versions stay.
	Keep []string `yaml:"keep"`
	// Files are taken from further packages, which bring neither their other files nor what they depend on.
	Files Files `yaml:"files"`
	// AppletsWithout are applets of busybox that get no link.
	AppletsWithout []string `yaml:"applets_without"`
	// Directories are made empty; Links map a path to a link's target.
	Directories []string          `yaml:"directories"`
	Links       map[string]string `yaml:"links"`
	// Modes are permission bits that differ from what the file came with.
	Modes map[string]uint32 `yaml:"modes"`
}

// recipeFiles returns the recipe of all targets, and what t or its family adds.
func recipeFiles(repo string, t target.Target) []string {
	return []string{filepath.Join(repo, "images/root.yaml"), filepath.Join(repo, "images", cmp.Or(t.Family, t.Name), "root.yaml")}
}

// LoadRecipe reads a recipe from files, each of which adds to those before. An unknown key, a second document and a
// path that is not relative to the root are errors.
func LoadRecipe(files ...string) (*Recipe, error) {
	r := &Recipe{Files: Files{}, Links: map[string]string{}, Modes: map[string]uint32{}}
	for _, file := range files {
		if err := r.add(file); err != nil {
			return nil, fmt.Errorf("load recipe %s: %w", file, err)
		}
	}
	return r, nil
}

func (r *Recipe) add(file string) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var more Recipe
	if err := yamlfile.Decode(data, &more); err != nil {
		return err
	}
	r.Packages = append(r.Packages, more.Packages...)
	r.Without = append(r.Without, more.Without...)
	r.Remove = append(r.Remove, more.Remove...)
	r.Keep = append(r.Keep, more.Keep...)
	r.Files.Add(more.Files)
	r.AppletsWithout = append(r.AppletsWithout, more.AppletsWithout...)
	r.Directories = append(r.Directories, more.Directories...)
	maps.Copy(r.Links, more.Links)
	maps.Copy(r.Modes, more.Modes)
	return r.validate()
}

func (r *Recipe) validate() error {
	if len(r.Packages) == 0 {
		return errors.New("packages: none")
	}
	for _, p := range r.Remove {
		if _, err := path.Match(p, ""); err != nil || !fs.ValidPath(p) {
			return fmt.Errorf("remove: %q is not a pattern of a relative path", p)
		}
	}
	paths := append([]string{}, r.Directories...)
	for p := range r.Links {
		paths = append(paths, p)
	}
	for p, mode := range r.Modes {
		paths = append(paths, p)
		if mode&^0o755 != 0 {
			return fmt.Errorf("modes: %s: %#o gives more than 0755", p, mode)
		}
	}
	for _, p := range paths {
		if !fs.ValidPath(p) || p == "." {
			return fmt.Errorf("%q is not a relative path", p)
		}
	}
	return nil
}

// resolveNames are the recipe's packages as debian.Archive.Resolve takes them.
func (r *Recipe) resolveNames() []string {
	names := append([]string{}, r.Packages...)
	for _, n := range r.Without {
		names = append(names, n+"-")
	}
	return names
}
