// Package backup writes and reads backups: one encrypted file with all that a cluster is.
//
// A backup is a tar archive, compressed by zstd and encrypted by age (https://age-encryption.org/v1), so it also opens without
// Cairn:
//
//	age -d -i KEY FILE | zstd -d | tar -x
//
// Its entries come in this order. An agent's backup has only the first two, static pods and volumes.
//
//	backup.json               the Header
//	config.yaml               the machine's merged configuration
//	membership.json           the cluster's settings, and the server's place in it
//	server/encryption.yaml    the key of Secrets
//	server/tls/               the CAs and the key of service accounts
//	server/manifests/
//	server/static/
//	store.db                  a snapshot of the store, unless the cluster has an external datastore
//	pod-manifests/            the machine's static pods
//	volumes/NAME/             the files of a volume, see package volumetar
//
// Nothing is held in memory but the entries up to server/tls, so the size of a backup does not matter. DESIGN.md describes a
// restore.
package backup

import (
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

const (
	// format is the version of the layout. A release refuses a backup with a greater one.
	format = 2
	// formatWithoutStaticPods is that of a backup which has none, so that a machine which has rolled back can restore it.
	formatWithoutStaticPods = 1
)

// Names of the archive's entries.
const (
	headerEntry     = "backup.json"
	configEntry     = "config.yaml"
	membershipEntry = "membership.json"
	encryptionEntry = "server/encryption.yaml"
	tlsDir          = "server/tls"

	// ManifestsDir, StaticDir, StaticPodsDir and StoreEntry are also the paths below the directory of Reader.Unpack.
	ManifestsDir  = "server/manifests"
	StaticDir     = "server/static"
	StaticPodsDir = "pod-manifests"
	StoreEntry    = "store.db"
	// VolumesDir has a directory for each volume, named as its PersistentVolume.
	VolumesDir = "volumes"
)

// Header describes a backup.
type Header struct {
	Format     int       `json:"format"`
	Time       time.Time `json:"time"`
	Node       string    `json:"node"` // the machine that made it
	Release    string    `json:"release"`
	Kubernetes string    `json:"kubernetes"`
	// Cluster says that the backup is a server's, and has the cluster's keys.
	Cluster bool `json:"cluster"`
	// StoreBytes is the size of the store's snapshot; 0 if there is none.
	StoreBytes int64 `json:"store_bytes,omitempty"`
	// Members are the servers and witnesses of the store.
	Members []Member `json:"members,omitempty"`
	Volumes []Volume `json:"volumes,omitempty"`
	// StaticPods are the names of the files in StaticPodsDir.
	StaticPods []string `json:"static_pods,omitempty"`
	// LeftOut is what the backup is not meant to have.
	LeftOut status.Omissions `json:"left_out,omitempty"`
	// Recipients name who can decrypt the backup. Release 0.1.0 did not record them.
	Recipients []string `json:"recipients,omitempty"`
	// Warnings name what else the owner may expect in the backup, and is not in it.
	Warnings []string `json:"warnings,omitempty"`
	// Incomplete says that the backup lacks a volume which it should have, so it does not replace an older one.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Member is a server or a witness.
type Member struct {
	Name    string   `json:"name"`
	Witness bool     `json:"witness,omitempty"`
	Hosts   []string `json:"hosts,omitempty"` // its IP addresses
}

// Volume is a volume whose files are in the backup.
type Volume struct {
	Name      string `json:"name"` // of the PersistentVolume
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Path      string `json:"path"`       // of its directory
	UsedBytes int64  `json:"used_bytes"` // on the disk, when the backup began
}

// String returns NAMESPACE/CLAIM.
func (v Volume) String() string { return v.Namespace + "/" + v.Claim }

// Check returns an error unless Path is a directory that was made for the volume. A restore replaces that directory, so it must
// not be any other.
func (v Volume) Check() error {
	base := path.Base(v.Path)
	isOwn := base == v.Name || strings.HasPrefix(base, v.Name+"_")
	isClean := path.IsAbs(v.Path) && path.Clean(v.Path) == v.Path
	if !isOwn || !isClean {
		return fmt.Errorf("the directory %q was not made for the volume %q", v.Path, v.Name)
	}
	return nil
}

// Summary describes a backup that was written.
type Summary struct {
	Header
	Bytes int64 `json:"bytes"` // of the encrypted file
}

// FileName returns the usual name of a backup, such as cairn-till-1-20261226T120000Z.age.
func FileName(node string, t time.Time) string {
	return "cairn-" + node + "-" + t.UTC().Format("20060102T150405Z") + ".age"
}
