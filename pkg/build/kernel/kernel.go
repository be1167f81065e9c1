// Package kernel provides the Linux kernel of an image, with its modules: one of Debian's, or a small one that it
// compiles. kernel-config says what Cairn needs of either.
package kernel

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// Kind says which kernel an image has. It can be the value of a flag.
type Kind int

// The kinds.
const (
	Debian    Kind = iota // that of Debian's stable release
	Backports             // Debian's newest for that release
	Small                 // compiled with nothing but the options of kernel-config
)

var kindNames = []string{"debian", "backports", "small"}

func (k Kind) String() string { return kindNames[k] }

// Set makes k the kind with a name.
func (k *Kind) Set(name string) error {
	i := slices.Index(kindNames, name)
	if i < 0 {
		return fmt.Errorf("must be one of %s", strings.Join(kindNames, ", "))
	}
	*k = Kind(i)
	return nil
}

// Type names the flag's value in its help.
func (Kind) Type() string { return "name" }

// Options say which kernel is wanted.
type Options struct {
	Kind      Kind
	Target    target.Target
	Fragments string          // the directory kernel-config
	Version   string          // one of Versions; empty means the newest
	Archive   *debian.Archive // of the target
	Host      *debian.Archive // of the build machine
}

// Kernel is a finished kernel; its files must not be changed.
type Kernel struct {
	Image       string   // what boot loaders start
	ModulesDir  string   // what /usr/lib/modules/<Version> would hold with all modules, with depmod's indexes
	Extra       []string // files of Cairn's own modules that are not in ModulesDir; every image gets them
	DeviceTrees string   // a folder with those of the boards; amd64 has none
	Version     string   // as uname -r says it
	Config      string   // the file with its .config
	// Arguments go on its command line. They choose what the small kernel has compiled in.
	Arguments []string
	Packages  []debian.Package // that it comes from
	// Outdated names the lines of the fragments that the kernel does not follow, in a way that an update of Linux can cause.
	Outdated []string
}

// Build returns the kernel, from the cache when its inputs are as they were. It is an error if the kernel lacks an
// option of kernel-config that its version of Linux has. Build warns of what is Outdated.
func Build(ctx context.Context, c *cache.Cache, o Options) (k Kernel, err error) {
	options, err := Fragments(o.Fragments, o.Target)
	switch {
	case err != nil:
	case o.Kind == Small:
		k, err = compileSmall(ctx, o.Host, c, o, options)
	default:
		k, err = fromDebian(ctx, c, o, options)
	}
	if err != nil {
		return Kernel{}, fmt.Errorf("kernel %s for %s: %w", o.Kind, o.Target.Name, err)
	}
	for _, line := range k.Outdated {
		progress.FromContext(ctx).Note(fmt.Sprintf("warning: Linux %s: kernel-config/%s", k.Version, line))
	}
	return k, nil
}

// Versions returns the versions that Debian's archive has of a kernel, the newest first.
func Versions(ctx context.Context, o Options) ([]string, error) {
	if o.Kind == Small {
		return o.Host.Versions(ctx, sourcePackage)
	}
	all, err := o.Archive.Versions(ctx, metapackage(o.Target))
	return slices.DeleteFunc(all, func(v string) bool { return strings.Contains(v, "~bpo") != (o.Kind == Backports) }), err
}

// withVersion returns a package's name as debian.Archive.Resolve takes it. The version may be empty.
func withVersion(name, version string) string {
	if version == "" {
		return name
	}
	return name + "=" + version
}

// open describes a finished cache entry.
func open(dir string, pkgs []debian.Package) (Kernel, error) {
	modules, err := modulesDir(dir)
	if err != nil {
		return Kernel{}, err
	}
	return Kernel{
		Image:       filepath.Join(dir, "vmlinuz"),
		ModulesDir:  modules,
		DeviceTrees: filepath.Join(dir, "dtbs"),
		Version:     filepath.Base(modules),
		Config:      filepath.Join(dir, "config"),
		Packages:    pkgs,
	}, nil
}

// modulesDir returns the one folder in dir/lib/modules.
func modulesDir(dir string) (string, error) {
	found, err := filepath.Glob(filepath.Join(dir, "lib/modules/*"))
	if err != nil {
		return "", err
	}
	if len(found) != 1 {
		return "", fmt.Errorf("kernel in %s has %d module directories; expected 1", dir, len(found))
	}
	return found[0], nil
}
