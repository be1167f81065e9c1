package rootfs

import (
	"context"
	"fmt"
	"io/fs"
	"path"
	"regexp"

	"github.com/cairn-os/cairn/pkg/build/progress"
)

// remove deletes what the recipe says, and warns of the recipe's outdated lines.
func (a *assembly) remove(ctx context.Context) error {
	outdated, err := a.prune()
	for _, line := range outdated {
		progress.FromContext(ctx).Note("warning: root.yaml: " + line)
	}
	return err
}

// prune deletes what the recipe removes, except for what it keeps. It returns a line for each entry that no longer fits the
// packages but loses nothing, which any update of them can cause. A file to keep that is gone in every version is an error.
func (a *assembly) prune() (outdated []string, err error) {
	kept := map[string][]byte{}
	for _, name := range a.recipe.Keep {
		found, err := versionsOf(a.root.FS(), name)
		if err != nil {
			return nil, fmt.Errorf("keep: %w", err)
		}
		if found[0] != name {
			outdated = append(outdated, fmt.Sprintf("keep: %s is gone; the image has %v instead", name, found))
		}
		for _, p := range found {
			if kept[p], err = a.root.ReadFile(p); err != nil { // it may be a link to what is removed
				return nil, fmt.Errorf("keep: %w", err)
			}
		}
	}
	for _, pattern := range a.recipe.Remove {
		found, err := fs.Glob(a.root.FS(), pattern)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", pattern, err)
		}
		if _, err := a.root.Lstat(pattern); err == nil && len(found) == 0 {
			found = []string{pattern} // a link whose target is gone, which Glob does not see
		}
		if len(found) == 0 {
			outdated = append(outdated, "remove: nothing matches "+pattern)
		}
		for _, p := range found {
			if err := a.root.RemoveAll(p); err != nil {
				return nil, err
			}
		}
	}
	for name, data := range kept {
		if err := a.write(name, data); err != nil {
			return nil, err
		}
	}
	return outdated, nil
}

// versioned matches the name of a file with a version before its extension, such as iwlwifi-cc-a0-77.ucode.
var versioned = regexp.MustCompile(`^(.+-)\d+(\.\w+)$`)

// versionsOf returns name if that file exists, and otherwise all its other versions: only the driver knows which one it can load.
// It is an error if there is none.
func versionsOf(files fs.FS, name string) ([]string, error) {
	_, missing := fs.Stat(files, name)
	if missing == nil {
		return []string{name}, nil
	}
	pattern := path.Join(path.Dir(name), versioned.ReplaceAllString(path.Base(name), "${1}[0-9]*${2}"))
	if others, err := fs.Glob(files, pattern); err == nil && len(others) > 0 {
		return others, nil
	}
	return nil, missing
}
