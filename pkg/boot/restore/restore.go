// Package restore puts the files of a backup in place at a boot, before anything reads them.
//
// `cairnctl restore` unpacks and checks a backup beside the machine's files (package stage), saves a Plan that is Ready, and
// reboots. What is left for the boot is renaming. A rename whose source is gone is done, and the Plan is removed last. So after a
// power cut the machine is as it was, or the next boot completes the restore. Nothing is deleted: replaced files go to
// ReplacedDir, and replaced volumes to their trash.
package restore

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// Dir holds the Plan, and the staged files at their paths below layout.StateDir.
	Dir = layout.StateDir + "/restore"
	// ReplacedDir has a directory for each restore, with the files that it replaced.
	ReplacedDir = layout.StateDir + "/replaced"

	planFile = Dir + "/plan.json"
	// offlineRecord is offline.FileName. It has the pods that the machine starts while its control plane does not answer.
	offlineRecord = "offline.json.gz"
)

// Plan says what a restore replaces.
type Plan struct {
	// Ready says that all files are staged, checked and on the disk. A boot removes the files of a plan that is not.
	Ready bool      `json:"ready"`
	Time  time.Time `json:"time"`
	// Paths are files and directories, relative to both Dir and layout.StateDir.
	Paths []string `json:"paths"`
	// Volumes are the directories of volumes. Each is staged at StagedVolume.
	Volumes []string `json:"volumes"`
	// FromSeed says that the backup lies beside the seed, with its key.
	FromSeed bool `json:"from_seed,omitempty"`
}

// StagedVolume returns where the volume in dir is unpacked: beside it, because it may be on another disk.
func StagedVolume(dir string) string {
	name, _, _ := strings.Cut(filepath.Base(dir), "_")
	return filepath.Join(filepath.Dir(dir), ".restore-"+name)
}

// Replaced returns the directory that takes the files which p replaces.
func (p Plan) Replaced() string {
	return filepath.Join(ReplacedDir, p.Time.UTC().Format("20060102T150405Z"))
}

// Save writes the plan durably. root is "/" except in tests.
func (p Plan) Save(root string) error {
	data, err := json.Marshal(p)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(root, Dir), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(root, planFile), data, 0o600)
}

// Load returns the saved plan, or one that is empty and not Ready.
func Load(root string) (p Plan, err error) {
	data, err := os.ReadFile(filepath.Join(root, planFile))
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &p)
	}
	if err != nil {
		return Plan{}, fmt.Errorf("read the plan of a restore %s: %w", planFile, err)
	}
	return p, nil
}

// PlaceFiles puts the Paths of a Ready plan in place. If it fails, the machine must not boot on with half of two clusters.
func (p Plan) PlaceFiles(root string) error {
	if !p.Ready {
		return nil
	}
	for _, path := range p.Paths {
		staged, place := filepath.Join(root, Dir, path), filepath.Join(root, layout.StateDir, path)
		if !exists(staged) {
			continue
		}
		if filepath.Join(layout.StateDir, path) == layout.StoreDir { // pods of a later time must not start on the restored volumes
			if err := atomicfile.Remove(filepath.Join(root, layout.NodeDir, offlineRecord)); err != nil {
				return err
			}
		}
		if exists(place) {
			if err := move(place, filepath.Join(root, p.Replaced(), path)); err != nil {
				return err
			}
		}
		if err := move(staged, place); err != nil {
			return err
		}
	}
	return nil
}

// PlaceVolumes puts the Volumes of a Ready plan in place. Their disks must be mounted, and no pod may run.
func (p Plan) PlaceVolumes(root string) error {
	if !p.Ready {
		return nil
	}
	var problems []error
	for _, dir := range p.Volumes {
		if err := placeVolume(filepath.Join(root, dir)); err != nil {
			problems = append(problems, fmt.Errorf("restore the volume %s: %w", dir, err))
		}
	}
	return errors.Join(problems...)
}

func placeVolume(dir string) error {
	staged := StagedVolume(dir)
	switch {
	case !exists(staged) && exists(dir):
		return nil
	case !exists(staged):
		return errors.New("its disk is not mounted; mount it by run_cmd, then use `cairnctl restore --volumes-only`")
	}
	if err := volumes.Discard(dir, time.Now()); err != nil {
		return err
	}
	return move(staged, dir)
}

// Remove removes the plan and what is left of its staged files.
func (p Plan) Remove(root string) error {
	if !exists(filepath.Join(root, Dir)) {
		return nil
	}
	if p.Ready { // first: a power cut must not leave a Ready plan with a part of its files
		p.Ready = false
		if err := p.Save(root); err != nil {
			return err
		}
	}
	var problems []error
	for _, dir := range p.Volumes {
		problems = append(problems, os.RemoveAll(StagedVolume(filepath.Join(root, dir))))
	}
	return errors.Join(append(problems, os.RemoveAll(filepath.Join(root, Dir)))...)
}

// exists reports false only if path is known to be missing. Other errors show in the next step.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// move renames durably.
func move(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from)))
}
