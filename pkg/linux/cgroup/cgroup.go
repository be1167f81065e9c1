// Package cgroup gives every supervised process a cgroup of its own (cgroup v2), to account for its resources and to
// kill what it leaves behind.
//
// Groups are made below <root>/cairn. A nil *Group and a nil *Tree are valid and do nothing, so callers need no second
// code path for machines with cgroup v1 or without cgroups. Reference: Documentation/admin-guide/cgroup-v2.rst.
package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Root is where cgroup v2 is mounted.
const Root = "/sys/fs/cgroup"

// ErrUnsupported says that root is not a cgroup v2 file system.
var ErrUnsupported = errors.New("no cgroup v2")

// Tree is the parent of the groups of all supervised processes.
type Tree struct{ dir string }

// controllers are enabled for the groups if the kernel has them. The kubelet needs the same ones at the root.
func controllers() []string { return []string{"cpu", "cpuset", "io", "memory", "pids", "hugetlb"} }

// Open makes <root>/cairn and enables the controllers for it and its groups. If root is not a cgroup v2 file system,
// it returns ErrUnsupported; a nil *Tree then works without groups.
func Open(root string) (*Tree, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(root, &st); err != nil {
		return nil, fmt.Errorf("%w: statfs %s: %w", ErrUnsupported, root, err)
	}
	if st.Type != unix.CGROUP2_SUPER_MAGIC {
		return nil, fmt.Errorf("%w: %s is of another type (%#x)", ErrUnsupported, root, st.Type)
	}
	if err := enable(root); err != nil {
		return nil, err
	}
	t := &Tree{dir: filepath.Join(root, "cairn")}
	if err := mkdir(t.dir); err != nil {
		return nil, err
	}
	return t, enable(t.dir)
}

// enable enables the controllers that dir offers, one by one, so that it also enables the others if one fails.
func enable(dir string) error {
	data, err := os.ReadFile(filepath.Join(dir, "cgroup.controllers"))
	if err != nil {
		return fmt.Errorf("read controllers: %w", err)
	}
	have := make(map[string]bool)
	for c := range strings.FieldsSeq(string(data)) {
		have[c] = true
	}
	for _, c := range controllers() {
		if !have[c] {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+c), 0); err != nil {
			return fmt.Errorf("enable %s in %s: %w", c, dir, err)
		}
	}
	return nil
}

// weight is the share of the processors that the groups get together when all want them; pods have 100 or less. A pod that takes all it
// can get would otherwise make the control plane look dead.
const weight = "1000"

// Protect puts the groups before everything else on the machine: the kernel gives them the processors first, and takes memory back from all
// others before it takes any of the first size bytes that the groups use together. What the kernel does not account here stays as it is.
func (t *Tree) Protect(size int64) error {
	if t == nil {
		return nil
	}
	var errs []error
	for file, value := range map[string]string{"memory.low": strconv.FormatInt(size, 10), "cpu.weight": weight} {
		if err := set(filepath.Join(t.dir, file), value); err != nil {
			errs = append(errs, fmt.Errorf("protect the system's processes: %w", err))
		}
	}
	return errors.Join(errs...)
}

// set writes a controller's file. It does nothing if the controller is not enabled.
func set(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

func mkdir(dir string) error {
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("make cgroup: %w", err)
	}
	return nil
}

// Group is the cgroup of one service.
type Group struct{ dir string }

// Create makes the group called name. If it exists, Create returns that.
func (t *Tree) Create(name string) (*Group, error) {
	if t == nil {
		return nil, nil
	}
	if name == "" || name != filepath.Base(name) || name[0] == '.' {
		return nil, fmt.Errorf("cgroup name %q: not a plain name", name)
	}
	g := &Group{dir: filepath.Join(t.dir, name)}
	return g, mkdir(g.dir)
}

// Open returns the group's directory for CLONE_INTO_CGROUP (syscall.SysProcAttr.CgroupFD). Of a nil Group it returns
// nil.
func (g *Group) Open() (*os.File, error) {
	if g == nil {
		return nil, nil
	}
	f, err := os.Open(g.dir)
	if err != nil {
		return nil, fmt.Errorf("open cgroup: %w", err)
	}
	return f, nil
}

// DefaultCPUWeight is the cpu.weight of a new group.
const DefaultCPUWeight = 100

// SetCPUWeight sets the group's share of busy processors among the other groups, from 1 to 10000. Without the cpu controller it does nothing.
func (g *Group) SetCPUWeight(weight int) error {
	if g == nil {
		return nil
	}
	return set(filepath.Join(g.dir, "cpu.weight"), strconv.Itoa(weight))
}

// Memory returns memory.current and memory.peak in bytes, or 0 if the kernel does not know them.
func (g *Group) Memory() (current, peak int64) {
	if g == nil {
		return 0, 0
	}
	return g.number("memory.current"), g.number("memory.peak")
}

func (g *Group) number(file string) int64 {
	data, err := os.ReadFile(filepath.Join(g.dir, file))
	if err != nil {
		return 0
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// Populated reports whether the group or one below it has processes.
func (g *Group) Populated() bool {
	if g == nil {
		return false
	}
	data, err := os.ReadFile(filepath.Join(g.dir, "cgroup.events"))
	return err == nil && strings.Contains(string(data), "populated 1")
}

// Kill sends SIGKILL to all processes of the group and below. The kernel does it at once, so that none escapes (Linux
// 5.14).
func (g *Group) Kill() error {
	if g == nil {
		return nil
	}
	if err := os.WriteFile(filepath.Join(g.dir, "cgroup.kill"), []byte("1"), 0); err != nil {
		return fmt.Errorf("kill cgroup: %w", err)
	}
	return nil
}
