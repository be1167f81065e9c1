package damage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// State says what may be done with a member's directory.
type State int

const (
	// Whole: dqlite starts on the directory and has every write that it acknowledged.
	Whole State = iota
	// Repairable: a power cut left a file with which dqlite does not start. The file holds nothing that was acknowledged, and
	// Repair removes it.
	Repairable
	// Damaged: dqlite refuses to start, or would start without something that it acknowledged, or without a vote that it gave.
	// The member must not run on the directory.
	Damaged
)

func (s State) String() string { return [...]string{"whole", "repairable", "damaged"}[s] }

// Finding is a file that makes a directory Repairable or Damaged.
type Finding struct {
	State State
	// File is the name inside the directory, or "." for the directory itself.
	File string
	// Text says what is wrong and what follows from it.
	Text string

	size int64 // Repair cuts the file to this size; 0: it removes the file.
}

func (f Finding) String() string { return f.File + ": " + f.Text }

// Report is what Inspect found in a member's directory.
type Report struct {
	Dir      string
	Findings []Finding
	// Empty means that no entry has ever been stored here.
	Empty bool
	// Term and Vote are the newest ones that dqlite stored.
	Term, Vote uint64
	// LastIndex and LastTerm are those of the last entry that dqlite would load.
	LastIndex, LastTerm uint64

	open []*segment // in the order of their numbers
}

// State is the worst state of all findings, and Whole without any.
func (r Report) State() State {
	worst := Whole
	for _, f := range r.Findings {
		worst = max(worst, f.State)
	}
	return worst
}

// Damaged reports whether the member must not run on the directory.
func (r Report) Damaged() bool { return r.State() == Damaged }

// ErrDamaged is wrapped by each error that says that stored data are damaged.
var ErrDamaged = errors.New("the stored data are damaged")

// Err names each damage. It is nil unless the directory is Damaged.
func (r Report) Err() error {
	var texts []string
	for _, f := range r.Findings {
		if f.State == Damaged {
			texts = append(texts, f.String())
		}
	}
	if texts == nil {
		return nil
	}
	return fmt.Errorf("%w: %s: %s", ErrDamaged, r.Dir, strings.Join(texts, "; "))
}

// String returns the report as text, one finding a line.
func (r Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "directory %s: %s\n", r.Dir, r.State())
	fmt.Fprintf(&b, "term %d, vote %016x, last entry %d of term %d\n", r.Term, r.Vote, r.LastIndex, r.LastTerm)
	for _, f := range r.Findings {
		fmt.Fprintf(&b, "%s: %s\n", f.State, f)
	}
	return b.String()
}

// Repair makes a Repairable directory Whole, durably. The member must not run. Repair does nothing to a directory that is
// Whole, and refuses one that is Damaged.
func Repair(r Report) error {
	if r.Damaged() {
		return fmt.Errorf("repair: %w", r.Err())
	}
	if len(r.Findings) == 0 {
		return nil
	}
	for _, f := range r.Findings {
		path := filepath.Join(r.Dir, f.File)
		err := error(nil)
		if f.size == 0 {
			err = os.Remove(path)
		} else {
			err = cut(path, f.size)
		}
		if err != nil {
			return fmt.Errorf("repair: %w", err)
		}
	}
	return atomicfile.SyncDir(r.Dir)
}

func cut(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(size); err != nil {
		return err
	}
	return f.Sync()
}
