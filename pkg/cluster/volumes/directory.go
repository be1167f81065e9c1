package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// State says what the cluster makes of a Directory.
type State string

// The states of a Directory.
const (
	Bound     State = "bound"     // a claim has it
	Released  State = "released"  // its PersistentVolume has no claim
	Elsewhere State = "elsewhere" // its PersistentVolume is bound to another node
	Orphaned  State = "orphaned"  // no PersistentVolume names it
	Deleted   State = "deleted"   // it is in the trash
	Unknown   State = "unknown"   // the machine has no List
)

// Directory is the directory of a volume on this machine.
type Directory struct {
	ID        string    `json:"id"`   // the volume's name, or that of its place in the trash
	Name      string    `json:"name"` // of the volume
	Namespace string    `json:"namespace"`
	Claim     string    `json:"claim"`
	State     State     `json:"state"`
	Path      string    `json:"path"`
	Deleted   time.Time `json:"deleted,omitzero"`
	HoursLeft int       `json:"hours_left,omitempty"` // in the trash, while the disk has room
	// Superseded says that it is in the trash because its volume was recovered on another machine. It stays there.
	Superseded bool `json:"superseded,omitempty"`
}

// ClaimName returns NAMESPACE/CLAIM.
func (d Directory) ClaimName() string { return d.Namespace + "/" + d.Claim }

// Home returns the directory of volumes that d belongs to.
func (d Directory) Home() string {
	if d.State == Deleted {
		return filepath.Dir(filepath.Dir(filepath.Dir(d.Path)))
	}
	return filepath.Dir(d.Path)
}

// With returns the list with dir first among its Dirs. An empty dir changes nothing.
func (l List) With(dir string) List {
	if dir == "" {
		return l
	}
	others := slices.DeleteFunc(slices.Clone(l.Dirs), func(d string) bool { return d == dir || sameFile(d, dir) })
	l.Dirs = append([]string{dir}, others...)
	return l
}

func sameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}

// Scan returns the volumes' directories in l.Dirs. Deleted ones follow the others of their disk, the oldest first. With an error, it still
// returns what it could read.
func (l List) Scan() (all []Directory, err error) {
	for _, dir := range l.Dirs {
		files, readErr := os.ReadDir(dir)
		t, trashErr := readTrash(dir)
		err = errors.Join(err, ignoreMissing(readErr), trashErr)
		for _, f := range files {
			if f.IsDir() && strings.HasPrefix(f.Name(), namePrefix) {
				all = append(all, l.classify(filepath.Join(dir, f.Name())))
			}
		}
		for _, e := range t.entries {
			if e.volume() != "" {
				d := e.describe()
				if !d.Superseded {
					d.HoursLeft = max(KeepHours-(t.hours-e.hours), 0)
				}
				all = append(all, d)
			}
		}
	}
	return all, err
}

// describe returns what a directory says of itself.
func describe(path string) Directory {
	parts := strings.Split(filepath.Base(path), "_")
	d := Directory{ID: parts[0], Name: parts[0], Path: path}
	if c, ok := ReadClaim(path); ok {
		d.Namespace, d.Claim = c.Namespace, c.Name
	} else if len(parts) == 3 {
		d.Namespace, d.Claim = parts[1], parts[2]
	}
	return d
}

func (l List) classify(path string) Directory {
	d := describe(path)
	// The volumes of k3s have another path to the same directory.
	isThis := func(v Volume) bool { return filepath.Base(v.Path) == filepath.Base(path) && sameFile(v.Path, path) }
	own := slices.IndexFunc(l.Volumes, func(v Volume) bool { return v.Node == l.Node && isThis(v) })
	other := slices.IndexFunc(l.Volumes, func(v Volume) bool { return v.MadeByProvisioner() && isThis(v) })
	switch {
	case l.Node == "":
		d.State = Unknown
	case own >= 0:
		d.State, d.Namespace, d.Claim = Bound, l.Volumes[own].Namespace, l.Volumes[own].Claim
	case other >= 0:
		d.State, d.Namespace, d.Claim = Elsewhere, l.Volumes[other].Namespace, l.Volumes[other].Claim
	case slices.ContainsFunc(l.Unbound, isThis):
		d.State = Released
	default:
		d.State = Orphaned
	}
	return d
}

// Find returns the directory that ref names: by its ID, or by NAMESPACE/CLAIM if that claim has only one directory that is not Bound.
func Find(all []Directory, ref string) (Directory, error) {
	var found []Directory
	var ids []string
	for _, d := range all {
		if d.ID == ref || (d.ClaimName() == ref && d.State != Bound) {
			found, ids = append(found, d), append(ids, d.ID)
		}
	}
	switch len(found) {
	case 0:
		return Directory{}, fmt.Errorf("this machine has no deleted or orphaned volume %s; see 'cairnctl volumes'", ref)
	case 1:
		return found[0], nil
	}
	return Directory{}, fmt.Errorf("%s has several directories: %s; name one by its ID, as 'cairnctl volumes' shows it", ref, strings.Join(ids, ", "))
}

// MoveTo takes the directory out of its place, which may be the trash. path must be on the same file system, and must not exist.
func (d Directory) MoveTo(path string) error {
	if err := rename(d.Path, path); err != nil {
		return err
	}
	if d.State == Deleted {
		_ = os.Remove(filepath.Dir(d.Path)) // an empty entry does no harm
	}
	return nil
}

// Remove deletes the directory for good. It refuses one that a PersistentVolume of this node has, or may have.
func (d Directory) Remove(now time.Time) error {
	switch d.State {
	case Deleted:
		return entry{path: filepath.Dir(d.Path), id: d.ID}.remove()
	case Bound:
		return fmt.Errorf("the claim %s has this volume; delete the claim first", d.ClaimName())
	case Released:
		return fmt.Errorf("the PersistentVolume %[1]s has this directory; run 'kubectl delete pv %[1]s' first", d.Name)
	case Unknown:
		return fmt.Errorf("this machine does not know whether a claim has %s; see 'cairnctl status'", d.Name)
	}
	if d.State == Elsewhere && isShared(d.Path) {
		return fmt.Errorf("%s is on a file server, and another node uses it", d.Path)
	}
	e, err := discard(d.Path, now)
	if errors.Is(err, unix.ENOSPC) {
		return os.RemoveAll(d.Path)
	}
	if err != nil || e.path == "" {
		return err
	}
	return e.remove()
}

// isShared reports whether path is on a file server. Every node that mounts it sees the directories of all others.
func isShared(path string) bool {
	const nfs, cifs, smb2, ceph = 0x6969, 0xff534d42, 0xfe534d42, 0x00c36400 // see statfs(2)
	var disk unix.Statfs_t
	return unix.Statfs(path, &disk) == nil && slices.Contains([]uint32{nfs, cifs, smb2, ceph}, uint32(disk.Type))
}

// Claim is what is needed to create a deleted claim again.
type Claim struct {
	Namespace   string            `json:"namespace"`
	Name        string            `json:"name"`
	Class       string            `json:"class"`
	Size        string            `json:"size"`
	AccessModes []string          `json:"accessModes"`
	Retain      bool              `json:"retain,omitempty"` // its volume's reclaim policy
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	// Recovery is the RecoveryAnnotation that its volume had when it last was on this disk.
	Recovery string `json:"recovery,omitempty"`
	// Superseded says that a later recovery has sent the directory to the trash.
	Superseded bool `json:"superseded,omitempty"`
}

// claimAttribute is the extended attribute of a volume's directory that has its Claim. It follows the directory into the trash and to
// another machine, and pods cannot see or change it.
const claimAttribute = "trusted.cairn.claim"

func readAttribute(path string) []byte {
	data := make([]byte, 4096) // the most that ext4 takes
	n, err := unix.Getxattr(path, claimAttribute, data)
	if err != nil {
		return nil
	}
	return data[:n]
}

// ReadClaim returns what WriteClaim recorded at a directory.
func ReadClaim(path string) (c Claim, ok bool) {
	err := json.Unmarshal(readAttribute(path), &c)
	return c, err == nil
}

// WriteClaim records the claim at its volume's directory, unless it is there already.
func WriteClaim(path string, c Claim) error {
	data, err := json.Marshal(c)
	if err != nil || slices.Equal(data, readAttribute(path)) {
		return err
	}
	return unix.Setxattr(path, claimAttribute, data, 0)
}
