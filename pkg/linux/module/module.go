// Package module loads kernel modules, by name or for the devices of the machine.
//
// It reads the text files that depmod(8) writes: modules.dep, modules.alias, modules.softdep, modules.builtin and
// modules.devname. It reads them anew for each request and keeps nothing, because they have a megabyte and PID 1 runs
// for months.
package module

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Files that Cairn's build adds to those of depmod.
const (
	// LoadFile names the modules that no device asks for and that are needed from the start, one on each line.
	LoadFile = "modules.load"
	// WatchdogAliasFile is the part of modules.alias that leads to a watchdog. Only an initramfs has it.
	WatchdogAliasFile = "modules.watchdog.alias"
	// OmittedFile has a line "MODULE SET" for each module of the kernel that the image lacks.
	OmittedFile = "modules.omitted"
	// OmittedFirmwareFile has such a line for each module that the image has without the firmware of that set.
	OmittedFirmwareFile = "modules.omitted.firmware"
	// OmittedAliasFile has the aliases of the modules in both files, in the format of modules.alias.
	OmittedAliasFile = "modules.omitted.alias"
)

// AliasFile is depmod's list of the devices that each module drives.
const AliasFile = "modules.alias"

var (
	// ErrNoModules says that the root has no modules for the running kernel.
	ErrNoModules = errors.New("no kernel modules")
	// ErrNotFound says that a module is neither in the root nor built into the kernel.
	ErrNotFound = errors.New("this image has no such module")
)

// Loader loads modules for one kernel. Several goroutines may use it.
type Loader struct {
	dir     string
	sys     string
	cmdline string
	insert  func(path, parameters string) error
}

// Dir returns the folder below root with the modules of a kernel. release is that of uname -r.
func Dir(root, release string) string { return filepath.Join(root, "usr/lib/modules", release) }

// Open returns a Loader for the modules of the running kernel. root has them, and /proc and /sys. Without modules the
// error wraps ErrNoModules.
func Open(root string) (*Loader, error) {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return nil, fmt.Errorf("open modules: %w", err)
	}
	dir := Dir(root, unix.ByteSliceToString(u.Release[:]))
	_, err := os.Stat(filepath.Join(dir, AliasFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dir, ErrNoModules)
	}
	if err != nil {
		return nil, fmt.Errorf("open modules: %w", err)
	}
	cmdline, _ := os.ReadFile(filepath.Join(root, "proc/cmdline")) // without one there are no parameters
	return &Loader{dir: dir, sys: filepath.Join(root, "sys"), cmdline: string(cmdline), insert: insert}, nil
}

// Load loads a module, and those that it needs before it. spec is "name" or "name param=value ...", as in the config
// file. The name may be an alias. A module that is loaded or built in is no error.
func (l *Loader) Load(spec string) error {
	name, parameters, _ := strings.Cut(strings.TrimSpace(spec), " ")
	index, err := ReadIndex(l.dir)
	if err != nil {
		return err
	}
	return l.loadNamed(index, name, strings.TrimSpace(parameters))
}

func (l *Loader) loadNamed(index *Index, name, parameters string) error {
	modules, err := index.Resolve(name)
	for _, m := range modules {
		err = errors.Join(err, l.load(index, m, parameters))
	}
	if err != nil {
		return fmt.Errorf("load module %s: %w", name, err)
	}
	return nil
}

// LoadListed loads the modules in LoadFile, if there is one. It continues after an error.
func (l *Loader) LoadListed() error {
	index, err := ReadIndex(l.dir)
	if err != nil {
		return err
	}
	var errs []error
	err = readOptional(filepath.Join(l.dir, LoadFile), func(name string) {
		errs = append(errs, l.loadNamed(index, name, ""))
	})
	return errors.Join(append(errs, err)...)
}

// Coldplug loads the modules for all devices that are there, and for those that these modules bring. aliasFile is
// AliasFile or WatchdogAliasFile. Start a listener for device events before, for devices that appear later.
func (l *Loader) Coldplug(aliasFile string) error {
	var seen []string
	var errs []error
	for {
		known := len(seen)
		for _, alias := range modaliases(l.sys) {
			if !slices.Contains(seen, alias) {
				seen = append(seen, alias)
			}
		}
		if len(seen) == known {
			return errors.Join(errs...)
		}
		errs = append(errs, l.loadFor(aliasFile, seen[known:]))
	}
}

// loadFor loads the modules for devices, one by one in the order of the alias file. The kernel's build fixes that order,
// so network cards and watchdogs get the same numbers at each boot.
func (l *Loader) loadFor(aliasFile string, modaliases []string) error {
	blacklist := l.blacklist()
	var modules []string
	err := match(filepath.Join(l.dir, aliasFile), modaliases, func(_, module string) {
		if !slices.Contains(modules, module) && !slices.Contains(blacklist, module) && !l.loaded(module) {
			modules = append(modules, module)
		}
	})
	if err != nil || len(modules) == 0 {
		return err
	}
	index, err := ReadIndex(l.dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range modules {
		if err := l.load(index, m, ""); err != nil && !declined(err) {
			errs = append(errs, fmt.Errorf("load module %s: %w", m, err))
		}
	}
	return errors.Join(errs...)
}

// declined reports whether a driver found that the device is not one of its own, or that another driver has it. Aliases
// are wider than what drivers serve: every PC is offered several drivers for its processor's frequency.
func declined(err error) bool {
	return slices.ContainsFunc([]error{unix.ENODEV, unix.ENXIO, unix.EOPNOTSUPP, unix.EBUSY}, func(target error) bool {
		return errors.Is(err, target)
	})
}

// load loads one module of the index with all that it needs. The parameters are for that module only.
func (l *Loader) load(index *Index, module, parameters string) error {
	if l.loaded(module) {
		return nil
	}
	for _, step := range index.Order(module) {
		if l.loaded(step.Name) {
			continue
		}
		all := l.parameters(step.Name)
		if step.Name == module {
			all += parameters
		}
		err := l.insert(filepath.Join(l.dir, step.Path), strings.TrimSpace(all))
		switch {
		case err == nil, errors.Is(err, unix.EEXIST), step.Optional:
		case step.Name == module:
			return err
		default:
			return fmt.Errorf("it needs %s: %w", step.Name, err)
		}
	}
	return nil
}

// loaded reports whether a module has finished loading. The kernel would check its signature before it says so.
func (l *Loader) loaded(module string) bool {
	state, _ := os.ReadFile(filepath.Join(l.sys, "module", module, "initstate"))
	return string(state) == "live\n"
}

// parameters returns what the kernel command line has for a module as module.name=value. As modprobe(8) says, the
// kernel applies these only to what is built in.
func (l *Loader) parameters(module string) (all string) {
	for word := range strings.FieldsSeq(l.cmdline) {
		if name, parameter, ok := strings.Cut(word, "."); ok && Name(name) == module {
			all += parameter + " "
		}
	}
	return all
}

// blacklist returns the modules that no device may load: modprobe.blacklist=a,b on the kernel command line.
func (l *Loader) blacklist() (modules []string) {
	for word := range strings.FieldsSeq(l.cmdline) {
		if list, ok := strings.CutPrefix(word, "modprobe.blacklist="); ok {
			for name := range strings.SplitSeq(list, ",") {
				modules = append(modules, Name(name))
			}
		}
	}
	return modules
}

// insert gives a module's file to the kernel (finit_module(2)), which unpacks it if it is compressed.
func insert(path, parameters string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	flags := 0
	if filepath.Ext(path) != ".ko" {
		flags = unix.MODULE_INIT_COMPRESSED_FILE
	}
	for {
		// The kernel gives up waiting for its list of modules at any signal, and Go's runtime sends many.
		if err := unix.FinitModule(int(f.Fd()), parameters, flags); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

// MakeNodes makes the device nodes of modules.devname below dev, such as net/tun. Opening one loads its module.
func (l *Loader) MakeNodes(dev string) error {
	var errs []error
	err := readOptional(filepath.Join(l.dir, "modules.devname"), func(line string) {
		var module, name string
		var kind rune
		var major, minor uint32
		if _, err := fmt.Sscanf(line, "%s %s %c%d:%d", &module, &name, &kind, &major, &minor); err != nil {
			errs = append(errs, fmt.Errorf("modules.devname: %q: %w", line, err))
			return
		}
		mode := uint32(unix.S_IFCHR)
		if kind == 'b' {
			mode = unix.S_IFBLK
		}
		path := filepath.Join(dev, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if err == nil {
			err = unix.Mknod(path, mode|0o600, int(unix.Mkdev(major, minor)))
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			errs = append(errs, fmt.Errorf("make %s: %w", path, err))
		}
	})
	return errors.Join(append(errs, err)...)
}
