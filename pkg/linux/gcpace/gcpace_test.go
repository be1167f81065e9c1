package gcpace

import (
	"runtime"
	"testing"
	"time"
)

// TestPacer follows a process with 100 MiB of live memory through its day.
func TestPacer(t *testing.T) {
	var p pacer
	before := sample{at: time.Unix(0, 0)}
	for _, step := range []struct {
		what         string
		seconds      int
		allocatedMiB uint64
		availableMiB int64
		percent      int
		release      bool
	}{
		{"idle", 10, 2, 4000, 10, false},
		{"a little work", 10, 25, 4000, 30, false},
		{"idle again, with little to give back", 30, 2, 4000, 10, false},
		{"a short burst", 1, 30, 4000, 30, false},
		{"a long one", 30, 3000, 4000, 150, false},
		{"the machine fills up", 1, 80, 400, 100, false},
		{"the machine is full", 1, 80, 40, 30, false},
		{"a pause in the burst", 10, 2, 4000, 68, false},
		{"the burst is over", 20, 2, 4000, 10, true},
		{"still idle", 10, 2, 4000, 10, false},
		{"idle on a full machine", 10, 2, 0, 10, false},
	} {
		now := sample{
			at: before.at.Add(time.Duration(step.seconds) * time.Second), allocated: before.allocated + step.allocatedMiB*mib,
			scanned: 100 * mib, available: step.availableMiB * mib,
		}
		if percent, release := p.next(before, now); percent != step.percent || release != step.release {
			t.Errorf("%s: next() = %d, %t; want %d, %t", step.what, percent, release, step.percent, step.release)
		}
		if want := step.percent == idlePercent; p.idle() != want {
			t.Errorf("%s: idle() = %t; want %t", step.what, p.idle(), want)
		}
		before = now
	}
}

func TestGrowingHeapGetsLittleGarbage(t *testing.T) {
	var p pacer
	before := sample{at: time.Unix(0, 0)}
	for i, step := range []struct {
		scannedMiB uint64
		percent    int
	}{{100, 150}, {120, 150}, {140, 30}, {200, 30}, {200, 30}, {200, 30}, {200, 150}} {
		now := sample{at: before.at.Add(10 * time.Second), allocated: before.allocated + 1600*mib, scanned: step.scannedMiB * mib, available: 4000 * mib}
		if percent, _ := p.next(before, now); percent != step.percent {
			t.Errorf("step %d, with %d MiB: next() = %d; want %d", i, step.scannedMiB, percent, step.percent)
		}
		before = now
	}
}

func TestBusyOnASlowMachine(t *testing.T) {
	now := sample{at: time.Unix(10, 0), processor: 8 * time.Second, allocated: 2 * mib, scanned: 100 * mib, available: 4000 * mib}
	var p pacer
	if percent, _ := p.next(sample{at: time.Unix(0, 0)}, now); percent != shortPercent || p.idle() {
		t.Errorf("next() = %d, idle() = %t; want %d, false", percent, p.idle(), shortPercent)
	}
}

var kept []byte

// TestMeasure fails if a release of Go renames a metric.
func TestMeasure(t *testing.T) {
	before := measure()
	kept = make([]byte, 8*mib)
	runtime.GC()
	if now := measure(); now.allocated-before.allocated < 8*mib || now.scanned < 8*mib || now.available <= 0 {
		t.Errorf("measure() = %+v after %+v; want 8 MiB more", now, before)
	}
}

func TestEachCollectionIsSignalled(t *testing.T) {
	c := make(chan struct{}, 1)
	signalCollections(t.Context(), c)
	for seen := 0; seen < 3; {
		runtime.GC()
		select {
		case <-c:
			seen++
		default:
		}
	}
}
