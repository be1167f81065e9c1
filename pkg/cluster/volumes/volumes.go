// Package volumes knows the directories of local-path volumes on a machine's disks: which volumes the cluster has, which
// directories are missing, and which were deleted and wait in the trash. It does not link Kubernetes, so cairnctl can use it.
package volumes

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// Dir holds a node's volumes, unless their class has the parameter nodePath.
	Dir = layout.VolumesDir
	// ListPath is where the process node keeps the List.
	ListPath = layout.NodeDir + "/volumes.json"
	// Provisioner is the name of the provisioner, as in k3s.
	Provisioner = "rancher.io/local-path"
	// BackupAnnotation keeps a claim's files out of backups if its value is "false".
	BackupAnnotation = "cairn-os.io/backup"
)

// Volume is a PersistentVolume of the local-path provisioner.
type Volume struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Node      string `json:"node"`
	Path      string `json:"path"`             // of its directory on Node
	Backup    bool   `json:"backup,omitempty"` // its claim has not opted out by BackupAnnotation
	// NodeGone says that the cluster has no Node of that name. Only servers find that out.
	NodeGone bool `json:"nodeGone,omitempty"`
}

// ClaimName returns NAMESPACE/CLAIM.
func (v Volume) ClaimName() string { return v.Namespace + "/" + v.Claim }

// MadeByProvisioner reports whether the volume's directory has a name that the provisioner gives. Any other path may be anything on
// the machine, so Cairn neither deletes nor creates it.
func (v Volume) MadeByProvisioner() bool {
	name := filepath.Base(v.Path)
	return strings.HasPrefix(name, namePrefix) && (name == v.Name || strings.HasPrefix(name, v.Name+"_"))
}

// namePrefix begins the name of each volume that the provisioner makes.
const namePrefix = "pvc-"

// DirectoryName returns the name of a volume's directory.
func DirectoryName(volume, namespace, claim string) string {
	return fmt.Sprintf("%.255s", volume+"_"+namespace+"_"+claim) // no name in Kubernetes has an underscore
}

// MakeDirectory creates the empty directory of a volume, and flushes it to the disk. Its parent must exist.
func MakeDirectory(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.Chmod(path, 0o777), atomicfile.SyncDir(path), atomicfile.SyncDir(filepath.Dir(path)))
}

// List is what a machine last heard of its cluster's volumes.
type List struct {
	Node    string   `json:"node"`    // this machine
	Volumes []Volume `json:"volumes"` // the bound volumes of all nodes
	// Unbound are this machine's volumes without a claim, such as those with the reclaim policy Retain.
	Unbound []Volume `json:"unbound,omitempty"`
	// Waiting are the claims that wait for a volume on this machine, as NAMESPACE/CLAIM.
	Waiting []string `json:"waiting,omitempty"`
	// Dirs are where this machine may have volumes: first Dir, then the nodePath of each class.
	Dirs []string `json:"dirs,omitempty"`
	// Warnings name the claims whose BackupAnnotation has no effect.
	Warnings []string `json:"warnings,omitempty"`
	// OtherClaims are the bound claims whose volumes are not of local-path, as NAMESPACE/CLAIM. An agent lists those on itself.
	OtherClaims []string `json:"otherClaims,omitempty"`
	// HostPaths are the places for the owner's files that pods on this machine mount.
	HostPaths []string `json:"hostPaths,omitempty"`
}

// Load reads the List at path. The error wraps fs.ErrNotExist if the node has never written one.
func Load(path string) (List, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return List{}, fmt.Errorf("read the list of volumes: %w", err)
	}
	var l List
	if err := json.Unmarshal(data, &l); err != nil {
		return List{}, fmt.Errorf("read the list of volumes %s: %w", path, err)
	}
	return l, nil
}

// Save replaces the file at path atomically. It writes nothing if the file has that content already.
func (l List) Save(path string) error {
	data, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return atomicfile.Write(path, data, 0o600)
}

// Retire makes the List at path say that nothing is known of the cluster's volumes, for a cluster without local-storage. Dirs stay, so
// that the trash is still emptied.
func Retire(path string) error {
	l, err := Load(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return List{Dirs: l.Dirs}.Save(path)
}
