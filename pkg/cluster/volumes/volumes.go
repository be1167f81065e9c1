// Package volumes knows the directories of local-path volumes on a machine's disks: which volumes the cluster has, which
// directories are missing, and which were deleted and wait in the trash. It does not link Kubernetes, so cairnctl can use it.
package volumes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// Dir holds a node's volumes, unless their class has the parameter nodePath.
	Dir = "/var/lib/cairn/storage"
	// ListPath is where the process node keeps the List.
	ListPath = "/var/lib/cairn/node/volumes.json"
	// BackupAnnotation puts a claim's files into backups if its value is "true".
	BackupAnnotation = "cairn-os.io/backup"
)

// Volume is a PersistentVolume of the local-path provisioner.
type Volume struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Node      string `json:"node"`
	Path      string `json:"path"`             // of its directory on Node
	Backup    bool   `json:"backup,omitempty"` // its claim has BackupAnnotation
}

// List is what a machine last heard of its cluster's volumes.
type List struct {
	Node    string   `json:"node"`    // this machine
	Volumes []Volume `json:"volumes"` // the bound volumes of all nodes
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
