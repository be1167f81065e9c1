// Package module loads kernel modules, by name or for the devices of the machine.
//
// A device announces an alias, which the package compares with the patterns in modules.alias (fnmatch(3)). Coldplug
// does so for all devices that were there before anyone listened for events. u-root's kmodule loads the modules,
// dependencies first.
package module

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/u-root/u-root/pkg/kmodule"
)

// Loader loads modules for one kernel. Several goroutines may use it.
type Loader struct {
	aliases *Aliases
	probe   func(name, params string) error
}

// ErrNoModules says that the root has no modules for the running kernel.
var ErrNoModules = errors.New("no kernel modules")

// Open returns a Loader for the modules in <root>/usr/lib/modules/<release>. release is that of uname -r.
func Open(root, release string) (*Loader, error) {
	dir := filepath.Join(root, "usr/lib/modules", release)
	f, err := os.Open(filepath.Join(dir, "modules.alias"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dir, ErrNoModules)
	}
	if err != nil {
		return nil, fmt.Errorf("open modules: %w", err)
	}
	defer f.Close()
	aliases, err := ParseAliases(f)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	prober, err := kmodule.NewProber(kmodule.ProbeOpts{RootDir: root, KVer: release})
	if err != nil {
		return nil, fmt.Errorf("open modules: %w", err)
	}
	cmdline, _ := os.ReadFile(filepath.Join(root, "proc/cmdline")) // without one there are no parameters
	return &Loader{aliases, func(name, params string) error { return prober.Probe(name, parameters(string(cmdline), name)+params) }}, nil
}

// parameters returns what a kernel command line has for a module as module.name=value. As modprobe(8) says, the kernel
// applies these only to what is built in.
func parameters(cmdline, module string) (all string) {
	for word := range strings.FieldsSeq(cmdline) {
		if name, parameter, ok := strings.Cut(word, "."); ok && strings.ReplaceAll(name, "-", "_") == strings.ReplaceAll(module, "-", "_") {
			all += parameter + " "
		}
	}
	return all
}

// Load loads a module. spec is "name" or "name param=value ...", as in the configuration.
func (l *Loader) Load(spec string) error {
	name, params, _ := strings.Cut(strings.TrimSpace(spec), " ")
	if err := l.probe(name, strings.TrimSpace(params)); err != nil {
		return fmt.Errorf("load module %s: %w", name, err)
	}
	return nil
}

// LoadAlias loads every module for the device with a modalias. There may be none.
func (l *Loader) LoadAlias(modalias string) error {
	var errs []error
	for _, name := range l.aliases.Match(modalias) {
		if err := l.probe(name, ""); err != nil {
			errs = append(errs, fmt.Errorf("load module %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// Coldplug loads the modules for all devices below sysRoot ("/sys"). Start a listener for device events before: a
// module may bring new devices.
func (l *Loader) Coldplug(sysRoot string) error {
	seen := map[string]bool{}
	var errs []error
	err := filepath.WalkDir(filepath.Join(sysRoot, "devices"), func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() != "modalias" || !d.Type().IsRegular() {
			return nil // devices come and go meanwhile
		}
		data, err := os.ReadFile(p)
		alias := strings.TrimSpace(string(data))
		if err != nil || alias == "" || seen[alias] {
			return nil
		}
		seen[alias] = true
		if err := l.LoadAlias(alias); err != nil {
			errs = append(errs, err)
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}

// Aliases maps device aliases to modules.
type Aliases struct {
	byBus map[string][]alias // key: the pattern up to its first colon, where it has no wildcard
}

type alias struct{ pattern, module string }

// ParseAliases reads the format of modules.alias: "alias <pattern> <module>".
func ParseAliases(r io.Reader) (*Aliases, error) {
	a := &Aliases{byBus: map[string][]alias{}}
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		f := strings.Fields(lines.Text())
		if len(f) != 3 || f[0] != "alias" {
			continue // comments; generated files have no options
		}
		bus, _, _ := strings.Cut(f[1], ":")
		a.byBus[bus] = append(a.byBus[bus], alias{f[1], f[2]})
	}
	return a, lines.Err()
}

// Match returns the modules for a device in the order of the file, each one once.
func (a *Aliases) Match(modalias string) []string {
	bus, _, _ := strings.Cut(modalias, ":")
	var names []string
	for _, c := range a.byBus[bus] {
		// path.Match differs from fnmatch only for slashes, which aliases do not contain.
		if ok, err := path.Match(c.pattern, modalias); err == nil && ok && !slices.Contains(names, c.module) {
			names = append(names, c.module)
		}
	}
	return names
}
