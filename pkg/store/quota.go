package store

import (
	"math"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// The quota bounds the size of the live objects, before compression: that is what the control plane holds in memory.
const (
	// MinQuota and MaxQuota bound what QuotaFor returns.
	MinQuota = 32 << 20
	MaxQuota = 256 << 20
	// memoryShare is the part of a server's memory that objects may take. The control plane needs about nine times their size,
	// and the store two and a half times. A witness runs only the store.
	memoryShare, witnessShare = 32, 8
	// diskShare is the same for the disk, which holds up to three of dqlite's snapshots, its log, and five snapshots of ours.
	diskShare = 32
	// At shedAt percent of the quota the store begins to give up events. At freeAt percent it stops.
	shedAt, freeAt = 90, 80
)

// QuotaFor returns the quota that fits a machine with the given bytes of memory and disk, in whole MiB.
func QuotaFor(memory, disk int64, witness bool) int64 {
	share := int64(memoryShare)
	if witness {
		share = witnessShare
	}
	const addressable = math.MaxInt / 16 // 128 MiB for a process of 32 bits
	return max(MinQuota, min(memory/share, disk/diskShare, MaxQuota, addressable)>>20<<20)
}

// Pressure says how short space is.
type Pressure int32

const (
	// Relaxed: all writes are accepted.
	Relaxed Pressure = iota
	// Shed: events are refused, and old ones deleted until there is space again.
	Shed
	// Full: only writes that add nothing are accepted, and those that fit a margin (see demand.margins).
	Full
)

func (p Pressure) String() string {
	return [...]string{"relaxed", "shed", "full"}[p]
}

// Usage says how full the store is.
type Usage struct {
	Used, Quota int64    // in bytes
	Size, Disk  Pressure // by the quota, and as SetPressure told
}

// Pressure returns the worse of the two.
func (u Usage) Pressure() Pressure { return max(u.Size, u.Disk) }

// quota decides which writes the store has space for. It may be used concurrently.
type quota struct {
	changed chan struct{} // signals another pressure

	mu    sync.Mutex
	usage Usage
	// base is the least size since the store became full. Margins count from it and not from the quota, so that a store which
	// holds far more than a new quota has them too.
	base int64
	// rewritten is the size of the large objects that were written since the disk became full.
	rewritten int64
}

func newQuota(limit int64) *quota {
	if limit <= 0 {
		limit = MaxQuota
	}
	return &quota{usage: Usage{Quota: limit}, changed: make(chan struct{}, 1)}
}

func (q *quota) now() Usage {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.usage
}

// update changes the usage, and what follows from it.
func (q *quota) update(change func(*Usage)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	next := q.usage
	change(&next)
	q.judge(next)
}

// judge takes over u with the pressure that follows from its size. The caller holds q.mu.
func (q *quota) judge(u Usage) {
	was := q.usage
	switch {
	case u.Used >= u.Quota:
		u.Size = Full
	case u.Used >= u.Quota*shedAt/100, was.Size != Relaxed && u.Used >= u.Quota*freeAt/100:
		u.Size = Shed
	default:
		u.Size = Relaxed
	}
	if was.Pressure() != Full || u.Used < q.base {
		q.base = u.Used
	}
	if u.Disk != Full {
		q.rewritten = 0
	}
	q.usage = u
	if u.Size != was.Size || u.Disk != was.Disk {
		select {
		case q.changed <- struct{}{}:
		default:
		}
	}
}

// admit returns etcd's error "database space exceeded" for a write that a store of used bytes has no space for.
func (q *quota) admit(used int64, d demand) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	u := q.usage
	u.Used = used
	q.judge(u)
	if !q.fits(d) {
		return rpctypes.ErrGRPCNoSpace
	}
	if u.Disk == Full && d.size > largeObject {
		q.rewritten += d.size
	}
	return nil
}

// fits reports whether there is space for a write. The caller holds q.mu.
func (q *quota) fits(d demand) bool {
	u := q.usage
	switch {
	case u.Pressure() == Relaxed:
		return true
	case d.isEvent():
		return false
	case u.Pressure() == Shed:
		return true
	}
	step := u.Quota / 10
	if u.Disk == Full {
		step = min(step, diskStep)
		if d.size > largeObject && q.rewritten+d.size > diskRewrites {
			return false
		}
	}
	return d.growth() <= 0 || u.Used+d.growth() <= q.base+d.margins()*step
}

// SetPressure tells the Backend how short space is on the disk. It may be called at any time.
func (b *Backend) SetPressure(p Pressure) { b.quota.update(func(u *Usage) { u.Disk = p }) }

// SetQuota changes the quota, in bytes. A store that holds more is full, and keeps what it has.
func (b *Backend) SetQuota(limit int64) { b.quota.update(func(u *Usage) { u.Quota = limit }) }

// Usage returns how full the store is.
func (b *Backend) Usage() Usage { return b.quota.now() }

// measure tells the quota the size of the live objects.
func (b *Backend) measure() {
	used := b.index.size()
	b.quota.update(func(u *Usage) { u.Used = used })
}
