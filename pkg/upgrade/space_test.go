package upgrade

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

func fullDisk() (Space, error) { return Space{Size: 20 << 30, Free: 100 << 20}, nil }

func TestFullDiskRefuses(t *testing.T) {
	for _, c := range []struct {
		name    string
		space   Space
		request Request
		refusal string
	}{
		{name: "5 % free", space: Space{Size: 20 << 30, Free: 1 << 30, Inodes: 1000, FreeInodes: 50}},
		{name: "less", space: Space{Size: 20 << 30, Free: 1<<30 - 1}, refusal: "the data disk is full"},
		{name: "less, without the restart", space: Space{Size: 20 << 30}, request: Request{NoReboot: true}, refusal: "the data disk is full"},
		{name: "less, only to prepare", space: Space{Size: 20 << 30}, request: Request{Prepare: true}},
		{name: "1 % of a large disk", space: Space{Size: 1000 << 30, Free: 10 << 30}},
		{name: "few inodes", space: Space{Size: 20 << 30, Free: 9 << 30, Inodes: 1000, FreeInodes: 49}, refusal: "49 inodes free"},
	} {
		w := newEngineTest(t)
		w.e.DataDisk = func() (Space, error) { return c.space, nil }
		_, err := w.e.Run(t.Context(), c.request)
		if c.refusal == "" {
			if err != nil {
				t.Errorf("%s: Run() = %v", c.name, err)
			}
			continue
		}
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: Run() = %v; want the refusal %q", c.name, err, c.refusal)
		}
		if len(w.disk.log) > 0 {
			t.Errorf("%s: the slot was touched", c.name)
		}
	}
}

// TestFullDiskWaits: what the machine has prepared stays unarmed while the disk is full, and starts when there is room.
func TestFullDiskWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		m, err := w.boot()
		if err != nil {
			t.Fatal(err)
		}
		m.o.DataDisk = fullDisk
		if _, err := m.Upgrade(t.Context(), Request{Prepare: true, ByItself: true}, func(Progress) {}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Hour) // a bubble begins at midnight, UTC
		w.works(m, nights)
		if st, err := m.Status(); err != nil || st.Trial != "" || st.Open == nil || !strings.Contains(st.Open.Problem, "the data disk is full") {
			t.Fatalf("on a full disk: %+v, %v; want an upgrade that waits, and says why", st, err)
		}
		m.o.DataDisk = nil
		time.Sleep(24 * time.Hour)
		w.works(m, nights)
		if _, err := w.boot(); err != nil {
			t.Fatal(err)
		}
		w.ends(history.Confirmed, "", slot.B)
	})
}

func TestFullDiskRollsBack(t *testing.T) {
	w := newWorld(t)
	w.arm()
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	m.o.DataDisk = fullDisk
	if restart, err := m.RollBack(t.Context(), "it fills the disk"); err != nil || !restart {
		t.Errorf("RollBack() = %v, %v; want a restart", restart, err)
	}
}
