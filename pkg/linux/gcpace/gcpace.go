// Package gcpace adapts Go's garbage collector to the load of a daemon and to the machine's free memory.
//
// One GOGC does not fit a daemon. It is idle for most of the day, and should then hold little garbage. But under load a low GOGC makes it
// spend much of its time on collections (https://go.dev/doc/gc-guide). So GOGC follows the allocation rate, which bounds the collector's
// share of the processor. GOMEMLIMIT holds as before.
package gcpace

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	mib = 1 << 20

	// The values of GOGC, in percent.
	idlePercent   = 10
	shortPercent  = 30 // the least under load, also when the machine has no memory to spare
	mostPercent   = 150
	percentPerMiB = 20 // for each MiB that the process allocates in a second

	// A short burst gets only shortPercent, or shortGarbage in a small heap: the kubelet has one each time it measures the pods. More takes
	// a rate that is sustained, as a moving average over about sustainTime. Objects that outlive a long burst hold the pages that its garbage
	// took, so that rate counts less.
	shortGarbage           = 10 * mib
	sustainTime            = 10 * time.Second
	sustainedPercentPerMiB = 2

	// busyShare is the part of a core from which a process counts as busy. On a slow machine it may still allocate little.
	// An idle control plane needs 0.2 of an emulated core.
	busyShare = 0.5

	// roomShare is the part of the machine's available memory that one process may fill with garbage: a quarter.
	roomShare = 4

	// The rate is measured after each collection and every longInterval, over at least shortInterval.
	shortInterval = 250 * time.Millisecond
	longInterval  = 10 * time.Second

	// startTime is how long the GOGC of the environment holds. Go does not compact its heap, and objects from the start are never freed.
	// A GOGC of 300 during the start left the control plane with 77 MB of fragmentation.
	startTime = 30 * time.Second

	// growth is the factor by which the live memory must rise within settleTime to count as growing. New objects that stay then lie
	// between garbage, and hold its pages for good. With a low GOGC, installing 30 large CRDs left 50 MB less fragmentation.
	growth = 1.3

	// settleTime is how long a process counts as busy after a burst. Bursts come in groups.
	settleTime = 20 * time.Second
)

// Run sets GOGC until ctx ends. After a burst it gives the unused memory back to the kernel. A process calls it once, at its start.
// Run removes GOGC from the environment: children such as runc and Helm end too soon to gain from a low one.
//
// Run calls onIdle, unless it is nil, when the process becomes idle and when it becomes busy again.
func Run(ctx context.Context, onIdle func(idle bool)) {
	_ = os.Unsetenv("GOGC") // it never fails on Linux
	if retry.Pause(ctx, startTime) != nil {
		return
	}
	collected := make(chan struct{}, 1)
	signalCollections(ctx, collected)
	var p pacer
	for before := measure(); ; {
		select {
		case <-ctx.Done():
			return
		case <-collected:
		case <-time.After(longInterval):
		}
		if time.Since(before.at) < shortInterval {
			continue
		}
		now := measure()
		wasIdle := p.idle()
		percent, release := p.next(before, now)
		if onIdle != nil && p.idle() != wasIdle {
			onIdle(p.idle())
		}
		debug.SetGCPercent(percent)
		if release {
			debug.FreeOSMemory()
		}
		before = now
	}
}

// signalCollections sends on c after each collection, unless c is full, until ctx ends.
func signalCollections(ctx context.Context, c chan struct{}) {
	runtime.AddCleanup(new(*int), func(struct{}) { // the runtime may batch an object without pointers with others
		select {
		case c <- struct{}{}:
		default:
		}
		if ctx.Err() == nil {
			signalCollections(ctx, c)
		}
	}, struct{}{})
}

// sample is the state of the process and the machine at one moment. Sizes are in bytes.
type sample struct {
	at        time.Time
	processor time.Duration // used since the start of the process
	allocated uint64        // since then
	scanned   uint64        // live heap, stacks and globals: what GOGC is a percentage of
	available int64         // on the machine; 0 if unknown
}

func measure() sample {
	m := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"},
	}
	metrics.Read(m)
	s := sample{at: time.Now(), allocated: m[0].Value.Uint64()}
	for _, part := range m[1:] {
		s.scanned += part.Value.Uint64()
	}
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &usage) // it fails only for bad arguments
	s.processor = time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	s.available, _ = meminfo.Available() // without it, the machine counts as short of memory
	return s
}

// pacer decides on GOGC.
type pacer struct {
	wanted int       // by the highest recent rate
	since  time.Time // when that rate was seen
	burst  bool      // the heap may have grown since memory was last given back

	sustained float64 // MiB a second

	base   uint64 // scanned bytes, against which growth is measured
	baseAt time.Time
	grewAt time.Time // when growth was last seen
}

// growing reports whether the live memory has grown within the last settleTime.
func (p *pacer) growing(now sample) bool {
	if p.base > 0 && float64(now.scanned) > growth*float64(p.base) {
		p.grewAt = now.at
	}
	if now.at.Sub(p.baseAt) >= settleTime {
		p.base, p.baseAt = now.scanned, now.at
	}
	return now.at.Sub(p.grewAt) < settleTime
}

// idle reports whether the process has allocated little, and used little of the processor, for settleTime.
func (p *pacer) idle() bool { return p.wanted != 0 && p.wanted < shortPercent }

// next returns GOGC for the time after now, and whether a burst has ended.
func (p *pacer) next(before, now sample) (percent int, release bool) {
	seconds := now.at.Sub(before.at).Seconds()
	rate := float64(now.allocated-before.allocated) / mib / seconds
	wanted := int(min(max(rate*percentPerMiB, idlePercent), mostPercent))
	if (now.processor - before.processor).Seconds() > busyShare*seconds {
		wanted = max(wanted, shortPercent)
	}
	if wanted >= p.wanted || now.at.Sub(p.since) >= settleTime {
		p.wanted, p.since = wanted, now.at
	}
	p.sustained += (rate - p.sustained) * -math.Expm1(-seconds/sustainTime.Seconds())
	earned := int(p.sustained * sustainedPercentPerMiB)
	percent = min(p.wanted, max(earned, shortPercent, int(100*shortGarbage/max(now.scanned, mib))))
	switch {
	case earned > shortPercent:
		p.burst = true
	case p.burst && earned < shortPercent/2:
		p.burst, release = false, true
	}
	room := now.available / roomShare * 100 / int64(max(now.scanned, mib))
	if p.growing(now) {
		room = 0
	}
	return int(min(int64(percent), max(room, shortPercent))), release
}
