package provision

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Written has the digest of the entry of write_files that was last written, for each path on the data partition.
const Written = layout.StateDir + "/config/written.json"

// WriteFiles writes files below root in their order and makes missing directories (0755). It looks owners up in
// root's passwd and group. If a file fails, it still writes the others and returns an error that names each failure.
//
// A file on the data partition outlives a boot, and somebody may have changed it since. So it is written only if it is missing, or
// its entry has changed. If Written is missing, as after a restore, nobody knows which is newer: then manifests stay as they are.
func WriteFiles(root string, files []config.File) error {
	record := filepath.Join(root, Written)
	var before map[string]string
	if data, err := os.ReadFile(record); err != nil || json.Unmarshal(data, &before) != nil {
		before = nil
	}
	errs := []error{makeParents(filepath.Dir(record), 0o700)}
	now, last := map[string]string{}, map[string]int{}
	maps.Copy(now, before)
	for i, f := range files {
		last[f.Path] = i
	}
	for i, f := range files {
		if last[f.Path] != i {
			continue
		}
		path, sum := filepath.Join(root, f.Path), fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", []string{f.Content, f.Encoding, f.Owner, f.Permissions})))
		_, missing := os.Lstat(path)
		written := before[f.Path] == sum || before == nil && strings.Contains(f.Path, "manifests/")
		if missing != nil || !written || !sameFileSystem(filepath.Dir(path), filepath.Dir(record)) {
			if err := writeFile(root, f); err != nil {
				errs = append(errs, fmt.Errorf("write_files %s: %w", f.Path, err))
				continue
			}
		}
		now[f.Path] = sum
	}
	if before == nil || !maps.Equal(before, now) {
		data, _ := json.Marshal(now) // it has only texts
		errs = append(errs, atomicfile.Write(record, data, 0o600))
	}
	return errors.Join(errs...)
}

// ForgetFiles removes Written below root, before a restore replaces the manifests and the configuration.
func ForgetFiles(root string) error {
	if _, err := os.Lstat(filepath.Join(root, Written)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return atomicfile.Remove(filepath.Join(root, Written))
}

func sameFileSystem(a, b string) bool {
	var first, second syscall.Stat_t
	return syscall.Stat(a, &first) == nil && syscall.Stat(b, &second) == nil && first.Dev == second.Dev
}
