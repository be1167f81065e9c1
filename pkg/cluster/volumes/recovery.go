package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/layout"
)

// A recovery gives a volume whose directory is lost the files of a backup. It has a random ID, and three steps:
//
//  1. The new machine unpacks the files into a hidden directory, whose name has the ID (package backup/recovery).
//  2. A server binds the PersistentVolume to that machine, and writes the ID into it. Until then nothing has changed.
//  3. The new machine sees the ID, and renames the directory. The old one, if it returns, puts its own into the trash.
const (
	// RecoveryAnnotation has the ID of a PersistentVolume's last recovery.
	RecoveryAnnotation = "cairn-os.io/recovery"
	// StagingLock is locked during the first step, and has the time of its end.
	StagingLock  = layout.RunDir + "/volumes-staging.lock"
	stagedPrefix = ".recovery_"
)

// Loss is volumes that must come back together, from one backup and on one machine, because pods use several of them.
type Loss struct {
	Volumes []Volume `json:"volumes"` // all of one node
	// Dead says that their node is gone, or reports no more. Otherwise it may only lack the directories.
	Dead bool `json:"dead"`
	// OnServer says that their node is known to be a server.
	OnServer bool `json:"onServer"`
	// To is the node that is to get them. It is empty if none fits.
	To string `json:"to"`
	// Obstacle says why their pods cannot run on To, or why there is no To.
	Obstacle string `json:"obstacle,omitempty"`
	// Pods counts the pods that use them. Unready are those that are not ready, as NAMESPACE/POD.
	Pods    int      `json:"pods"`
	Unready []string `json:"unready,omitempty"`
}

// Node returns the node that the volumes are bound to.
func (l Loss) Node() string { return l.Volumes[0].Node }

// RecoverAdvice returns the sentence which names the command that recovers v. ref is its node or its claim.
func (v Volume) RecoverAdvice(ref string) string {
	if !v.Backup {
		return fmt.Sprintf("run `cairnctl volumes recover %s --allow-empty` on a server; the claim has opted out of backups, so it starts empty", v.ClaimName())
	}
	return fmt.Sprintf("run `cairnctl volumes recover %s` on a server, which takes the newest backup; add `--key-file FILE` unless the config has its passphrase", ref)
}

// StagedPath returns where the recovery with that ID unpacks the files of the volume name, whose directory is path.
func StagedPath(name, path, id string) string {
	return filepath.Join(filepath.Dir(path), stagedPrefix+name+"_"+id)
}

// Staged returns the directories that recoveries have unpacked, or begun to unpack.
func (l List) Staged() (paths []string) {
	for _, dir := range l.Dirs {
		files, _ := os.ReadDir(dir) // Problems reports a disk that fails
		for _, f := range files {
			if strings.HasPrefix(f.Name(), stagedPrefix) {
				paths = append(paths, filepath.Join(dir, f.Name()))
			}
		}
	}
	return paths
}

// IsHome reports whether dir is a place for volumes on this machine. A node chose the path of its volume, and may have chosen any.
func (l List) IsHome(dir string) bool {
	return slices.ContainsFunc(l.Dirs, func(home string) bool { return sameFile(home, dir) })
}

// PlaceRecovered makes what the recovery with that ID has unpacked the directory of v. It does nothing if there are no such files, and
// never replaces a directory.
func (l List) PlaceRecovered(v Volume, id string) (placed bool, err error) {
	staged := l.Staged()
	i := slices.IndexFunc(staged, func(path string) bool { return sameFile(path, StagedPath(v.Name, v.Path, id)) })
	if _, err := os.Lstat(v.Path); i < 0 || !errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return true, rename(staged[i], v.Path)
}

// Supersede moves d to the trash if its volume has gone on from a backup on another machine, by the recovery with that ID. The files may be
// newer than the backup, so the trash keeps them until somebody removes them.
//
// A directory that belongs to that recovery stays: its machine has a new name, or its disk is in this one now.
func (d Directory) Supersede(id string, now time.Time) (moved bool, err error) {
	record, recorded := ReadClaim(d.Path)
	if d.State != Elsewhere || id == "" || !recorded || record.Recovery == id || isShared(d.Path) {
		return false, nil
	}
	record.Superseded = true
	if err := WriteClaim(d.Path, record); err != nil {
		return false, fmt.Errorf("mark %s: %w", d.Path, err)
	}
	return true, Discard(d.Path, now)
}
