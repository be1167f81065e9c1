package rollout

import (
	"fmt"
	"time"
)

// opens returns the first moment from now on at which the window is open in the machine's time zone. The error says that this
// server does not know that zone. Such a machine does not restart, as it might do so during opening hours.
func (r *rollout) opens(n *node, now time.Time) (time.Time, error) {
	if r.Spec.Window.Start == "" || n.state == nil {
		return now, nil
	}
	zone, err := time.LoadLocation(n.state.TimeZone)
	if err != nil {
		return time.Time{}, fmt.Errorf("the servers do not know the time zone %q of %s: change cairn.time_zone there", n.state.TimeZone, n.name)
	}
	return r.Spec.Window.Next(now, zone), nil
}

// open reports whether the window lets the machine restart now.
func (t *turn) open(m *member) bool {
	opens, err := t.opens(m.node, t.world.now)
	return err == nil && !opens.After(t.world.now)
}

// due reports whether the machine has prepared, and its window is open.
func (t *turn) due(m *member) bool { return m.phase == NodePrepared && t.open(m) }

// awaitWindows notes when the next window of a prepared machine opens.
func (t *turn) awaitWindows() {
	var first time.Time
	for _, m := range t.members {
		if m.phase != NodePrepared {
			continue
		}
		opens, err := t.opens(m.node, t.world.now)
		switch {
		case err != nil:
			t.waits = append(t.waits, err.Error())
		case !opens.After(t.world.now):
		case first.IsZero() || opens.Before(first):
			first = opens
		}
	}
	if !first.IsZero() {
		t.waits = append(t.waits, "the window opens "+first.Format("Mon 2006-01-02 15:04 MST"))
		t.nextWindow = first
	}
}
