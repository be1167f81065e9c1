package space

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// State says how short space is.
type State int

const (
	// OK: there is space.
	OK State = iota
	// Low: the store should give up what it can do without, such as events.
	Low
	// Full: the store should refuse writes, before dqlite fails.
	Full
	// Exhausted: the reserve's space is nearly used up too. Stop a member of a cluster until the state is better than Full (see
	// the package's documentation).
	Exhausted
)

func (s State) String() string {
	switch s {
	case OK:
		return "ok"
	case Low:
		return "low"
	case Full:
		return "full"
	case Exhausted:
		return "exhausted"
	default:
		return fmt.Sprintf("state %d", int(s))
	}
}

// Thresholds are the free bytes or inodes below which a state begins. Each state ends at a quarter more. Low and Full do not count the
// reserve, Exhausted counts all that is free.
type Thresholds struct{ Low, Full, Exhausted int64 }

// DefaultThresholds returns the thresholds for a file system of the given size. Full leaves room for what dqlite writes until the
// store notices: three segments, a snapshot, and the log between two snapshots.
func DefaultThresholds(size int64) Thresholds {
	const full, exhausted = 48 << 20, 24 << 20
	t := Thresholds{Full: min(full, size/16), Exhausted: min(exhausted, size/32)}
	t.Low = min(4*t.Full, size/8)
	return t
}

// inodeThresholds returns the thresholds for a file system with so many inodes. One that has no fixed number tells 0, and is never
// short of them.
func inodeThresholds(inodes int64) Thresholds {
	return Thresholds{Low: min(4096, inodes/8), Full: min(64, inodes/16), Exhausted: min(16, inodes/32)}
}

// Next returns the state that follows s. free is what is free beyond the reserve, all what is free in total.
func (t Thresholds) Next(s State, free, all int64) State {
	short := func(free, limit int64, in bool) bool {
		if in {
			limit += limit / 4
		}
		return free < limit
	}
	switch {
	case short(all, t.Exhausted, s == Exhausted):
		return Exhausted
	case short(free, t.Full, s >= Full):
		return Full
	case short(free, t.Low, s != OK):
		return Low
	default:
		return OK
	}
}

const (
	// interval is how often a Monitor checks a disk with much space, and nearInterval how often one that could fill up within
	// interval.
	interval     = 10 * time.Second
	nearInterval = time.Second
	// near is how much is written in an interval at 100 MB/s.
	near = 1 << 30
	// nearInodes is how many files are created in an interval at 10,000 a second.
	nearInodes = 100_000
)

// Usage is a file system's size and what the store can still write to it.
type Usage struct {
	Size, Free         int64 // in bytes
	Inodes, FreeInodes int64
}

// kernelPool is the most that ext4 keeps for itself, which nobody can write (ext4_set_resv_clusters).
const kernelPool = 16 << 20

// Look returns the usage of the file system with dir. Free includes the blocks that ext4 reserves for the system: the store may
// use them, pods may not.
func Look(dir string) (Usage, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return Usage{}, fmt.Errorf("look for space: %w", &os.PathError{Op: "statfs", Path: dir, Err: err})
	}
	free := max(int64(st.Bavail)*int64(st.Bsize), int64(st.Bfree)*int64(st.Bsize)-kernelPool)
	return Usage{Size: int64(st.Blocks) * int64(st.Bsize), Free: free, Inodes: int64(st.Files), FreeInodes: int64(st.Ffree)}, nil
}

// Monitor watches the space and the inodes of a file system. Its methods may be called at any time.
type Monitor struct {
	dir string
	log *slog.Logger
	now chan struct{}

	mu            sync.Mutex
	bytes, inodes resource
	last          Shortage
	// complained: it was logged that a reserve cannot be allocated.
	complained bool
}

// NewMonitor returns a Monitor for the file system with dir. Zero Thresholds mean the defaults for its size. The Monitor releases
// the reserve in state Full, and allocates it again in state OK. reserve may be nil.
func NewMonitor(dir string, reserve *Reserve, t Thresholds, log *slog.Logger) (*Monitor, error) {
	u, err := Look(dir)
	if err != nil {
		return nil, err
	}
	if t == (Thresholds{}) {
		t = DefaultThresholds(u.Size)
	}
	m := &Monitor{
		dir: dir, log: log, now: make(chan struct{}, 1),
		bytes:  resource{thresholds: t, reserve: nothing{}, start: nothing{}},
		inodes: resource{thresholds: inodeThresholds(u.Inodes), reserve: nothing{}, start: nothing{}},
	}
	if reserve != nil {
		m.bytes.reserve = reserve
	}
	return m, nil
}

// KeepForStart makes the Monitor allocate r as well, when there is plenty of space. The Monitor never releases r. Call it before Run.
func (m *Monitor) KeepForStart(r *Reserve) { m.bytes.start = r }

// KeepInodes makes the Monitor keep two reserves of inodes, as it keeps those of bytes. Call it before Run.
func (m *Monitor) KeepInodes(reserve, start *Inodes) {
	m.inodes.reserve, m.inodes.start = reserve, start
}

// Check makes Run look at once. Call it after an error that a full disk may have caused.
func (m *Monitor) Check() {
	select {
	case m.now <- struct{}{}:
	default:
	}
}

// Run calls changed at the start and whenever the shortage changes, until ctx ends.
func (m *Monitor) Run(ctx context.Context, changed func(Shortage)) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var told *Shortage
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-m.now:
		}
		next := interval
		if s, u, err := m.Look(); err != nil {
			m.log.Error("store: space on the disk is not known", "error", err)
		} else {
			if told == nil || s != *told {
				told = &s
				changed(s)
			}
			if u.Free < near || u.Inodes > 0 && u.FreeInodes < nearInodes {
				next = nearInterval
			}
		}
		timer.Reset(next)
	}
}

// Look returns the shortage and the usage now, and then releases or allocates the reserves accordingly.
func (m *Monitor) Look() (Shortage, Usage, error) { return m.LookAhead(0) }

// LookAhead is Look with the shortage that follows when so many bytes more are taken. Call it before a member's start.
func (m *Monitor) LookAhead(bytes int64) (Shortage, Usage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	u, err := Look(m.dir)
	if err != nil {
		return m.last, u, err
	}
	var s Shortage
	var bytesErr, inodesErr error
	s.Bytes, bytesErr = m.bytes.follow(u.Free - bytes)
	s.Inodes, inodesErr = m.inodes.follow(u.FreeInodes)
	if s != m.last {
		m.log.Warn("store: space on the disk", "bytes", s.Bytes.State, "inodes", s.Inodes.State,
			"free_mib", u.Free>>20, "size_mib", u.Size>>20, "free_inodes", u.FreeInodes)
	}
	err = errors.Join(bytesErr, inodesErr)
	if err != nil && !m.complained {
		m.log.Error("store: the reserve of space", "error", err)
	}
	m.last, m.complained = s, err != nil
	return s, u, nil
}
