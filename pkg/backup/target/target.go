// Package target keeps backups away from their machine: in an S3 bucket, or in a folder on a USB drive or a file server. It names
// the files, and decides which ones retention removes. It does not look into them.
package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
)

// Target is a place for backups. Other machines may use it at the same time, and it may hold other files.
type Target interface {
	// Put stores what write writes. The name appears only when all of it is stored for good. If Put fails, it tries to remove
	// what it has stored. write is not called if the target cannot be reached.
	Put(ctx context.Context, name string, write func(io.Writer) error) error
	// List returns the backups in no particular order.
	List(ctx context.Context) ([]File, error)
	// Get copies a backup to w.
	Get(ctx context.Context, name string, w io.Writer) error
	// Remove deletes a backup.
	Remove(ctx context.Context, name string) error
	// Sweep removes what an installation's Put left when it was cut off. No Put of that installation may be running.
	Sweep(ctx context.Context, installation string) error
	// Mark leaves a small file which says that the cluster with that ID sends its backups here. Marked reports whether there is one.
	Mark(ctx context.Context, cluster string) error
	Marked(ctx context.Context, cluster string) (bool, error)
}

// markPrefix and the ID of a cluster are the name of its mark.
const (
	markPrefix = ".cairn-cluster-"
	markText   = "A cluster sends its backups here. Its servers tell by this file that they are not blank replacements.\n"
)

// ErrNone says that no target is configured.
var ErrNone = errors.New("cairn.backup has no target; see `cairnctl help backup-schedule`")

// Open returns the target of c's cairn.backup. The target calls progress whenever data moves, also from other goroutines.
func Open(c *config.Config, progress func()) (Target, error) {
	switch b := c.Cairn.Backup; {
	case !b.HasTarget():
		return nil, ErrNone
	case b.Folder != "":
		return folder{dir: b.Folder, rate: b.RateLimit(), progress: progress}, nil
	}
	return openBucket(c, progress)
}

// File is a backup at a target.
type File struct {
	Name  string    `json:"name"`
	Node  string    `json:"node"`
	Time  time.Time `json:"time"`
	Bytes int64     `json:"bytes"`
	// Installation tells apart machines that had the same name. Number counts its backups. A backup that somebody made by hand and
	// copied to the target has neither.
	Installation string `json:"installation,omitempty"`
	Number       int    `json:"number,omitempty"`
	// SetAside says that the name begins with AsidePrefix.
	SetAside bool `json:"set_aside,omitempty"`
}

// AsidePrefix precedes the Name of a backup that must not pass for the newest: that of a blank replacement's cluster.
const AsidePrefix = "aside-"

const timeLayout = "20060102T150405Z"

var fileName = regexp.MustCompile(`^cairn-([a-z0-9.-]+)-([0-9]{8}T[0-9]{6}Z)(?:-([0-9a-f]{8})-([0-9]{1,9}))?\.age$`)

// Name returns the name of a backup, such as cairn-till-1-20261226T120000Z-3fa91c2b-17.age.
func Name(node string, t time.Time, installation string, number int) string {
	return fmt.Sprintf("cairn-%s-%s-%s-%d.age", node, t.UTC().Format(timeLayout), installation, number)
}

// parse reads the name of a backup. It returns false for any other file.
func parse(name string, size int64) (File, bool) {
	plain, aside := strings.CutPrefix(name, AsidePrefix)
	m := fileName.FindStringSubmatch(plain)
	if m == nil {
		return File{}, false
	}
	t, err := time.Parse(timeLayout, m[2])
	number, _ := strconv.Atoi(m[4]) // 0 if there is none
	return File{Name: name, Node: m[1], Time: t, Bytes: size, Installation: m[3], Number: number, SetAside: aside}, err == nil
}

// madeBy reports whether name is that of a backup of an installation.
func madeBy(name, installation string) bool {
	f, ok := parse(name, 0)
	return ok && f.Installation == installation
}

// Compare orders backups for a list: the oldest first, and those that were set aside before all others.
func Compare(a, b File) int {
	if a.SetAside != b.SetAside {
		return cmp.Compare(a.Name, b.Name) // AsidePrefix comes before "cairn-"
	}
	return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Name, b.Name))
}

// byAge orders the backups of one installation, the oldest first. The number decides, because a clock may have been wrong.
func byAge(a, b File) int { return cmp.Or(cmp.Compare(a.Number, b.Number), a.Time.Compare(b.Time)) }

// Prune removes old backups of the installation that has just sent the backup newest, until keep are left.
func Prune(ctx context.Context, t Target, newest string, keep int) error {
	all, err := t.List(ctx)
	if err != nil {
		return err
	}
	for _, f := range expired(all, newest, keep) {
		if err := t.Remove(ctx, f.Name); err != nil {
			return err
		}
	}
	return nil
}

// expired returns what Prune removes. That is nothing unless the target lists newest.
func expired(all []File, newest string, keep int) []File {
	at := slices.IndexFunc(all, func(f File) bool { return f.Name == newest })
	if at < 0 || all[at].Installation == "" {
		return nil
	}
	var others []File
	for _, f := range all {
		if f.Installation == all[at].Installation && f.Name != newest {
			others = append(others, f)
		}
	}
	slices.SortFunc(others, byAge)
	return others[:max(len(others)-max(keep-1, 0), 0)]
}

// Choose returns the backup that a restore of node most likely needs, and the newest one of each other installation that it
// considered. It prefers backups with that node's name. Without any, or if node is "", the target must hold those of a single node.
//
// replacement is the installation of a machine that may just have replaced a dead one, or "". Its backups hold an empty cluster
// then, so those of another installation come first. Backups that were set aside come last.
func Choose(all []File, node, replacement string) (chosen File, others []File, err error) {
	var regular, aside []File
	for _, f := range NewestOfEach(all) {
		if f.SetAside {
			aside = append(aside, f)
		} else {
			regular = append(regular, f)
		}
	}
	if len(regular) == 0 {
		return choose(aside, node, replacement)
	}
	chosen, others, err = choose(regular, node, replacement)
	return chosen, append(aside, others...), err
}

// Predecessor returns the newest backup that a server may have been set up to restore: one by another installation with the name node, or
// with any name if node is "". There is none for an installation that has a regular backup at the target.
func Predecessor(all []File, node, installation string) (File, bool) {
	if slices.ContainsFunc(all, func(f File) bool { return f.Installation == installation && !f.SetAside }) {
		return File{}, false
	}
	for _, f := range NewestOfEach(all) {
		if !f.SetAside && (node == "" || f.Node == node) {
			return f, true
		}
	}
	return File{}, false
}

// choose is Choose among the newest backups of some installations.
func choose(newest []File, node, replacement string) (chosen File, others []File, err error) {
	var own, foreign []File
	for _, f := range newest {
		if replacement != "" && f.Installation == replacement {
			own = append(own, f)
		} else {
			foreign = append(foreign, f)
		}
	}
	named := slices.DeleteFunc(slices.Clone(foreign), func(f File) bool { return f.Node != node })
	switch {
	case len(named) > 0:
		return named[0], append(named[1:], own...), nil
	case len(foreign) == 0 && len(own) == 0:
		return File{}, nil, errors.New("the target holds no backup")
	case len(own) > 0 && (len(foreign) == 0 || own[0].Node == node):
		return own[0], foreign, nil
	case slices.ContainsFunc(foreign, func(f File) bool { return f.Node != foreign[0].Node }):
		return File{}, nil, errors.New("the target holds backups of several machines; give a name that `cairnctl backup list` shows")
	}
	return foreign[0], append(foreign[1:], own...), nil
}

// NewestFirst returns all in that order. Among the backups of one installation the number decides.
func NewestFirst(all []File) (sorted []File) {
	for rest := slices.Clone(all); len(rest) > 0; {
		newest := NewestOfEach(rest)[0]
		sorted, rest = append(sorted, newest), slices.DeleteFunc(rest, func(f File) bool { return f.Name == newest.Name })
	}
	return sorted
}

// NewestOfEach returns the newest backup of each installation, the newest first.
func NewestOfEach(all []File) (newest []File) {
	for _, f := range all {
		at := slices.IndexFunc(newest, func(n File) bool { return cmp.Or(n.Installation, n.Node) == cmp.Or(f.Installation, f.Node) })
		if at < 0 {
			newest = append(newest, f)
		} else if byAge(f, newest[at]) > 0 {
			newest[at] = f
		}
	}
	slices.SortFunc(newest, func(a, b File) int { return b.Time.Compare(a.Time) })
	return newest
}
