package volumes

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// sweepInterval is shorter than the 10 s at which the kubelet looks for pods to evict.
const sweepInterval = 5 * time.Second

// Sweeper removes deleted volumes from the trash: after KeepHours, and after leastHours if that ends a shortage of their disk.
type Sweeper struct {
	Log      *slog.Logger
	Problems *problem.Board
	// RemovedEarly is told of each volume that was removed for a shortage.
	RemovedEarly func(Directory)

	sizes map[string]Room // of entries, by their paths; they do not change
}

// Run sweeps until ctx ends.
func (s *Sweeper) Run(ctx context.Context) {
	hourBegan, reported := time.Now(), ""
	dirs, listed := []string{Dir}, time.Time{}
	for {
		hourPassed := time.Since(hourBegan) >= time.Hour // by the monotonic clock
		if hourPassed {
			hourBegan = time.Now()
			maps.DeleteFunc(s.sizes, func(path string, _ Room) bool { return entry{path: path}.volume() == "" })
		}
		if file, err := os.Stat(ListPath); err == nil && !file.ModTime().Equal(listed) {
			l, _ := Load(ListPath) // a damaged one leaves only Dir
			dirs, listed = l.With(Dir).Dirs, file.ModTime()
		}
		var err error
		var problems problem.List
		for _, dir := range dirs {
			found, failed := s.sweep(ctx, dir, hourPassed)
			problems, err = append(problems, found...), errors.Join(err, failed)
		}
		s.Problems.Set("trash", problems...)
		if err != nil && err.Error() != reported {
			s.Log.Error("deleted volumes not removed", "error", err)
			reported = err.Error()
		}
		if retry.Pause(ctx, sweepInterval) != nil {
			return
		}
	}
}

// sweep removes from the trash in dir what is too old, and what ends a shortage. It returns a problem if only younger entries would.
func (s *Sweeper) sweep(ctx context.Context, dir string, hourPassed bool) (problem.List, error) {
	t, err := readTrash(dir)
	for _, path := range t.removing {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if t.entries = slices.DeleteFunc(t.entries, entry.superseded); len(t.entries) == 0 {
		return nil, err
	}
	if hourPassed {
		t.hours++
		err = errors.Join(err, t.saveHours())
	}
	expired := t.olderThan(KeepHours)
	for _, e := range expired {
		err = errors.Join(err, s.remove(e, "it is old"))
	}
	t.entries = t.entries[len(expired):]

	disk, failed := FileSystemOf(dir)
	if failed != nil {
		return nil, errors.Join(err, failed)
	}
	size := func(e entry) Room { return s.measure(ctx, e) }
	doomed := relief(disk.shortages(onDataPartition(dir)), t.olderThan(leastHours), size)
	for _, e := range doomed {
		d := e.describe()
		if failed = s.remove(e, "the disk is short of space"); failed == nil {
			s.RemovedEarly(d)
		}
		err = errors.Join(err, failed)
	}
	if len(doomed) > 0 {
		return nil, err // the next sweep sees what the disk has now
	}
	return inTheWay(dir, relief(disk.shortages(false), t.entries, size)), err
}

// olderThan returns the entries that have been in the trash for more than so many hours. The first hour that one counts may be a second.
func (t trash) olderThan(hours int) []entry {
	return slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool { return t.hours-e.hours <= hours })
}

// saveHours writes the count. On a full disk it overwrites the file in place: the trash must age there most of all.
func (t trash) saveHours() error {
	path, text := filepath.Join(t.path, hoursName), []byte(strconv.Itoa(t.hours))
	err := atomicfile.Write(path, text, 0o600)
	if !errors.Is(err, unix.ENOSPC) {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(text) // it never gets shorter
	return errors.Join(err, f.Close())
}

func (s *Sweeper) remove(e entry, why string) error {
	name := e.volume()
	if err := e.remove(); err != nil {
		return err
	}
	s.Log.Info("deleted volume removed from the trash", "volume", name, "cause", why)
	return nil
}

// measure returns the room that an entry takes.
func (s *Sweeper) measure(ctx context.Context, e entry) Room {
	size, known := s.sizes[e.path]
	if known || e.volume() == "" { // Discard may not have filled it yet
		return size
	}
	if s.sizes == nil {
		s.sizes = map[string]Room{}
	}
	s.sizes[e.path], _ = DiskUsage(ctx, e.path) // what can be read counts
	return s.sizes[e.path]
}

func onDataPartition(dir string) bool {
	var here, data unix.Stat_t
	return unix.Stat(dir, &here) == nil && unix.Stat(Dir, &data) == nil && here.Dev == data.Dev
}

// inTheWay returns the problem of a disk whose shortage these entries would end. It names three of them at a time.
func inTheWay(dir string, entries []entry) problem.List {
	if len(entries) == 0 {
		return nil
	}
	var claims, commands []string
	for _, e := range entries[:min(len(entries), 3)] {
		claims, commands = append(claims, e.describe().ClaimName()), append(commands, "cairnctl volumes remove "+e.id)
	}
	return problem.List{problem.VolumeTrashInTheWay.
		New(dir, "the disk is short of room, and the trash keeps the deleted volumes of %s for a day", strings.Join(claims, ", ")).
		WithRemedy("If you do not need their files, run `%s`.", strings.Join(commands, "; "))}
}
