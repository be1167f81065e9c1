// Package leftover removes the unfinished files that a power cut or a kill has left on the data partition.
package leftover

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// inTempDir matches what Cairn leaves in layout.TempDir: scratch directories, and the unfinished backups, snapshots, support bundles and
// checks of backups of release 0.1.0.
var inTempDir = regexp.MustCompile(`^cairn-(scratch|verify|backup)-\d+$|\.(age|db|tar\.gz)(\.\d+)?\.partial$`)

// foreign are the directories below layout.StateDir with files of pods or of other machines. They may be large.
var foreign = []string{layout.VolumesDir, layout.ContainerdDir, restore.Dir, restore.ReplacedDir}

// maxDepth is how many directories below layout.StateDir Cairn writes files of its own.
const maxDepth = 3

// Remove removes the leftovers below root, and returns their paths. Call it before any process starts: it cannot tell them from files that
// are being written. It goes on after an error.
func Remove(root string) (removed []string, err error) {
	for _, path := range slices.Concat(findTemporary(root), findInState(root)) {
		if failed := os.RemoveAll(filepath.Join(root, path)); failed != nil {
			err = errors.Join(err, failed)
		} else {
			removed = append(removed, path)
		}
	}
	return removed, err
}

func findTemporary(root string) (paths []string) {
	entries, _ := os.ReadDir(filepath.Join(root, layout.TempDir)) // what cannot be read cannot be removed
	for _, e := range entries {
		if inTempDir.MatchString(e.Name()) || atomicfile.IsTemporary(e.Name()) {
			paths = append(paths, filepath.Join(layout.TempDir, e.Name()))
		}
	}
	return paths
}

func findInState(root string) (paths []string) {
	_ = fs.WalkDir(os.DirFS(filepath.Join(root, layout.StateDir)), ".", func(name string, e fs.DirEntry, err error) error {
		path := filepath.Join(layout.StateDir, name)
		switch {
		case err != nil: // what cannot be read cannot be removed
		case e.IsDir() && (slices.Contains(foreign, path) || strings.Count(name, "/") >= maxDepth):
			return fs.SkipDir
		case e.Type().IsRegular() && atomicfile.IsTemporary(e.Name()):
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}
