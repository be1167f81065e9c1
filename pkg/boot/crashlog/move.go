package crashlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Kept is the folder to which init moves the records.
const Kept = layout.StateDir + "/crash"

// maxKept is how many records Move keeps. With maxText that is half a megabyte at most.
const maxKept = 16

// keptName is the file name of a kept record: a growing number and the kind.
var keptName = regexp.MustCompile(`^([0-9]{6,9})-(panic|oops|console)\.txt$`)

// Entry is a kept record.
type Entry struct {
	Record
	Number int
	// Moved is when Move copied it, at the first boot after the crash that reached this step. The clock may have been
	// wrong.
	Moved time.Time
}

// Move moves the records from the folder pstore to the folder kept, and returns the new ones with their Path. It
// removes a record from pstore only when the copy is on the disk. After a power cut in between, the next Move removes
// it. Consoles of boots that ended in order are not kept. If some records fail, it returns the others with an error.
func Move(pstore, kept string) ([]Record, error) {
	all, err := Read(pstore)
	errs := []error{err}
	if len(all) == 0 {
		return nil, err
	}
	old, err := List(kept)
	if err != nil {
		return nil, errors.Join(append(errs, err)...)
	}
	next := 1
	if len(old) > 0 {
		next = old[len(old)-1].Number + 1
	}
	var moved []Record
	for _, r := range all {
		known := slices.ContainsFunc(old, func(e Entry) bool { return e.Kind == r.Kind && e.Text == r.Text })
		if !known && !r.InOrder() && r.Text != "" {
			r.Path = filepath.Join(kept, fmt.Sprintf("%06d-%s.txt", next, r.Kind))
			if err := atomicfile.Write(r.Path, []byte(r.Text), 0o600); err != nil {
				errs = append(errs, fmt.Errorf("keep crash record: %w", err))
				continue // and leave it in pstore
			}
			next++
			moved = append(moved, r)
		}
		for _, name := range r.Files {
			if err := os.Remove(filepath.Join(pstore, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, fmt.Errorf("remove crash record: %w", err))
			}
		}
	}
	errs = append(errs, prune(kept))
	return moved, errors.Join(errs...)
}

// prune removes the oldest records beyond maxKept.
func prune(kept string) error {
	all, err := list(kept)
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range all[:max(0, len(all)-maxKept)] {
		if err := os.Remove(e.Path); err != nil {
			errs = append(errs, fmt.Errorf("remove old crash record: %w", err))
		}
	}
	return errors.Join(errs...)
}

// List returns the records in the folder kept, the oldest first. A missing folder is empty.
func List(kept string) ([]Entry, error) {
	all, err := list(kept)
	if err != nil {
		return nil, err
	}
	for i := range all {
		text, err := readEnd(all[i].Path, maxText)
		if err != nil {
			return nil, fmt.Errorf("read kept crash record: %w", err)
		}
		all[i].Text = text
		all[i].Line = line(text)
	}
	return all, nil
}

// list finds the kept records without reading them.
func list(kept string) ([]Entry, error) {
	files, err := os.ReadDir(kept)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list kept crash records: %w", err)
	}
	var all []Entry
	for _, f := range files {
		match := keptName.FindStringSubmatch(f.Name())
		if match == nil {
			continue
		}
		info, err := f.Info()
		if err != nil {
			return nil, fmt.Errorf("list kept crash records: %w", err)
		}
		number, err := strconv.Atoi(match[1])
		if err != nil {
			return nil, fmt.Errorf("list kept crash records: %w", err)
		}
		all = append(all, Entry{
			Record: Record{Kind: Kind(match[2]), Path: filepath.Join(kept, f.Name())},
			Number: number, Moved: info.ModTime(),
		})
	}
	slices.SortFunc(all, func(a, b Entry) int { return cmp.Compare(a.Number, b.Number) })
	return all, nil
}
