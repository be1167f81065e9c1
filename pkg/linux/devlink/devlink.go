// Package devlink keeps links with stable names to devices, such as /dev/disk/by-id/wwn-0x5000c500a0000001. Elsewhere udev makes them,
// and Kubernetes and its storage drivers expect its names.
package devlink

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

var (
	spaces  = regexp.MustCompile(`\s+`)
	unusual = regexp.MustCompile(`[^0-9A-Za-z#+\-.:=@_]`)
)

// Escape makes what a device says of itself a part of a link's name.
func Escape(text string) string {
	return unusual.ReplaceAllString(spaces.ReplaceAllString(text, "_"), "_")
}

// Link makes the links names below dir point to the device /dev/<name>. A link of the same name to another device is replaced.
func Link(dir, name string, names []string) error {
	for _, n := range names {
		path := filepath.Join(dir, n)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.Symlink("../../"+name, path); err != nil {
			return fmt.Errorf("name a device: %w", err)
		}
	}
	return nil
}

// Unlink removes all links below dir to the device /dev/<name>.
func Unlink(dir, name string) error {
	links, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	if err != nil {
		return err
	}
	for _, path := range links {
		if target, err := os.Readlink(path); err == nil && target == "../../"+name {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}
