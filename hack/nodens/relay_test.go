package nodens

import (
	"slices"
	"testing"
	"time"
)

// delays sends packets at an interval over a line with the impairment, and returns the delay of each one that arrives.
func delays(how Impairment, count int, interval time.Duration) []time.Duration {
	line := newDirection()
	line.set(how)
	var all []time.Duration
	for i := range count {
		sent := time.Unix(0, 0).Add(time.Duration(i) * interval)
		if due, lost := line.fate(sent); !lost {
			all = append(all, due.Sub(sent))
		}
	}
	return all
}

func TestDelayAndJitter(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		how               Impairment
		shortest, longest time.Duration
	}{
		{Impairment{}, 0, 0},
		{Impairment{Delay: 150 * ms}, 150 * ms, 150 * ms},
		{Impairment{Delay: 50 * ms, Jitter: 20 * ms}, 30 * ms, 70 * ms},
	} {
		all := delays(test.how, 10000, time.Second)
		shortest, longest := slices.Min(all).Round(ms), slices.Max(all).Round(ms)
		if shortest != test.shortest || longest != test.longest {
			t.Errorf("%+v: delays from %v to %v; want %v to %v", test.how, shortest, longest, test.shortest, test.longest)
		}
	}
}

func TestJitterKeepsOrder(t *testing.T) {
	// All packets are sent at one moment, so their delays are their times of arrival.
	if all := delays(Impairment{Delay: time.Second, Jitter: time.Second}, 100, 0); !slices.IsSorted(all) {
		t.Errorf("a packet overtakes another: %v", all)
	}
}
