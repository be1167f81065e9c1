package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// trashName is the directory beside the volumes that holds the deleted ones.
const trashName = ".trash"

const stampLayout = "20060102T150405Z"

// Discard moves the directory at path into the trash beside it. A power cut leaves it whole in one of the two places. It is no
// error if the directory does not exist.
func Discard(path string, now time.Time) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	dir := filepath.Dir(path)
	trash := filepath.Join(dir, trashName)
	if err := os.MkdirAll(trash, 0o700); err != nil {
		return err
	}
	entry, err := os.MkdirTemp(trash, now.UTC().Format(stampLayout)+"-")
	if err != nil {
		return err
	}
	if err := os.Rename(path, filepath.Join(entry, filepath.Base(path))); err != nil {
		return fmt.Errorf("move a volume to the trash: %w", err)
	}
	return errors.Join(atomicfile.SyncDir(entry), atomicfile.SyncDir(trash), atomicfile.SyncDir(dir))
}
