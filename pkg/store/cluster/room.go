package cluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/store/damage"
	"github.com/cairn-os/cairn/pkg/store/snapshot"
	"github.com/cairn-os/cairn/pkg/store/space"
)

// One of several voters waits for space before it uses its reserves, and longer before it removes data. Mostly the others serve
// meanwhile, and the kubelet evicts what fills the disk. If the disks of all are full, none of them serves.
const (
	reserveTime = 30 * time.Second
	othersTime  = 5 * time.Minute
)

// leastBytes and leastInodes are what a member needs for its term and for dqlite's probe of the file system.
const leastBytes, leastInodes = 1 << 20, 2

// standing says what a member risks by a start on a full disk.
type standing int

const (
	// oneOfSeveral may be sent a snapshot, which damages it if it does not fit (see pkg/store/space).
	oneOfSeveral standing = iota
	// onlyVoter has standbys. It ends its process when a write fails.
	onlyVoter
	// onlyMember risks nothing: it goes on by itself when there is space.
	onlyMember
)

func (d *diskSpace) standing() (standing, error) {
	sole, err := soleVoter(d.config)
	if err != nil || !sole {
		return oneOfSeveral, err
	}
	others, err := d.others()
	if err != nil || len(others) > 0 {
		return onlyVoter, err
	}
	return onlyMember, nil
}

// room is what a member finds before its start.
type room struct {
	standing standing
	short    space.Shortage // once dqlite has its segments
	usage    space.Usage    // now
	snapshot int64          // the size of dqlite's largest snapshot here
	waited   time.Duration
}

// enough reports whether the member may start.
func (r room) enough() bool {
	switch state := r.short.State(); {
	case state < space.Full:
		return true
	case r.standing == onlyMember:
		return r.usage.Free >= leastBytes && (r.usage.Inodes == 0 || r.usage.FreeInodes >= leastInodes)
	case r.standing == onlyVoter:
		return state == space.Full
	default:
		return state == space.Full && r.waited >= reserveTime && r.usage.Free > 2*r.snapshot+space.DefaultThresholds(r.usage.Size).Exhausted
	}
}

// await reserves space and waits until there is enough to start. On a full disk it removes what the store can do without.
func (d *diskSpace) await(ctx context.Context) error {
	dir := d.config.Dir
	reserve, err := space.NewReserve(filepath.Join(dir, reserveFile), 0)
	if err != nil {
		d.log.Warn("store: no space is reserved", "error", err)
	}
	if d.monitor, err = space.NewMonitor(dir, reserve, space.Thresholds{}, d.log); err != nil {
		return err
	}
	var r room
	if r.standing, err = d.standing(); err != nil {
		return err
	}
	start, inodes := space.StartReserve(filepath.Join(dir, startReserveFile)), space.StartInodeReserve(filepath.Join(dir, startInodesDir))
	d.monitor.KeepForStart(start)
	d.monitor.KeepInodes(space.InodeReserve(filepath.Join(dir, inodesDir)), inodes)
	spares, began := sparesOf(dir, r.standing, start, inodes), time.Now()
	ticker := time.NewTicker(guardInterval)
	defer ticker.Stop()
	for said := false; ; {
		if r.short, r.usage, err = d.look(); err != nil {
			return err
		}
		r.snapshot, r.waited = largestSnapshot(memberDir(dir)), time.Since(began)
		if i := slices.IndexFunc(spares, func(s spare) bool { return s.due(r) }); i >= 0 {
			d.log.Warn("store: the disk is full; the store makes room for its start", "removed", spares[i].what, "error", spares[i].remove())
			spares = slices.Delete(spares, i, i+1)
			continue
		}
		if d.note(r.short, !r.enough()); r.enough() {
			return nil
		}
		if !said {
			said = true
			d.log.Error("store: the disk is full; remove files below /var, and the member starts", "dir", dir)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// look returns the shortage that a start would lead to. It looks twice, because the first look may release a reserve.
func (d *diskSpace) look() (short space.Shortage, u space.Usage, err error) {
	needs := damage.StartNeeds(memberDir(d.config.Dir))
	if _, _, err := d.monitor.LookAhead(needs); err != nil {
		return short, u, err
	}
	return d.monitor.LookAhead(needs)
}

// largestSnapshot returns the size of dqlite's largest snapshot in a member's directory. One that the leader sends has about as much.
func largestSnapshot(dir string) (size int64) {
	paths, _ := filepath.Glob(filepath.Join(dir, "snapshot-*")) // The pattern is valid.
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			size = max(size, info.Size())
		}
	}
	return size
}

// spare is something on the disk that the store can do without.
type spare struct {
	what   string
	after  time.Duration // how long one of several voters waits first
	when   func(space.Shortage) bool
	remove func() error
}

func (s spare) due(r room) bool {
	return s.when(r.short) && (r.standing != oneOfSeveral || r.waited >= s.after)
}

// sparesOf returns what a start on a full disk removes from the store's directory, in this order.
func sparesOf(dir string, who standing, start *space.Reserve, inodes *space.Inodes) []spare {
	sets := 1 // Nobody else has the data.
	if who == oneOfSeveral {
		sets = 0
	}
	full := func(s space.Shortage) bool { return s.State() >= space.Full }
	return []spare{
		{"files of interrupted work", 0, full, func() error {
			_, err := snapshot.Clean(snapshotsDir(dir))
			return errors.Join(err, clearRecovering(dir))
		}},
		{"a part of the reserved inodes", reserveTime, func(s space.Shortage) bool { return s.Inodes.State >= space.Full }, func() error {
			return inodes.Free(space.StartInodes)
		}},
		{"damaged data that were set aside", othersTime, full, func() error {
			_, err := damage.Prune(filepath.Join(dir, damagedDir), sets)
			return err
		}},
		{"the reserve for a start", reserveTime, func(s space.Shortage) bool { return s.Bytes.State >= space.Full }, start.Release},
		{"all snapshots but the newest", othersTime, func(s space.Shortage) bool { return s.Bytes.State == space.Exhausted }, func() error {
			return snapshot.KeepNewest(snapshotsDir(dir))
		}},
		{"empty segments of the log", 0, func(s space.Shortage) bool { return who == onlyMember && s.State() == space.Exhausted }, func() error {
			return damage.RemovePrepared(memberDir(dir))
		}},
	}
}
