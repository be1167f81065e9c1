package main

import (
	"context"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/clockfile"
	"github.com/cairn-os/cairn/pkg/linux/uptime"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
)

const (
	// clockPatience is how long a machine that joins waits for the time. A shop may have no time server at all.
	clockPatience = time.Minute
	clockPause    = time.Second
	// hardwareClock is the clock that the kernel took the time from, in seconds since the epoch (Documentation/ABI/testing/sysfs-class-rtc).
	hardwareClock = "/sys/class/rtc/rtc0/since_epoch"
	// clockDoubt is how far beyond the last known time a clock may be that began there at boot.
	clockDoubt = 10 * time.Minute
)

// awaitClock waits, not for ever, until a time server has set the clock of a machine that has none with a battery: its
// time is the last one known, and certificates made by others since then would not be valid yet.
func (d *daemon) awaitClock(ctx context.Context) {
	known := d.floor
	if t, err := clockfile.Read(clockfile.Path); err == nil && t.After(known) {
		known = t
	}
	if !beganAt(time.Now(), known, uptime.Now()) || batteryPast(hardwareClock, known) {
		return
	}
	client := machineapi.NewClient(machineapi.Path)
	for begin := time.Now(); time.Since(begin) < clockPatience; {
		// Without an answer cairnd is not up yet. Without a clock in it the time is somebody else's affair.
		st, err := client.Status(ctx)
		settled := err == nil && (st.Clock == nil || st.Clock.Synchronized)
		if ctx.Err() != nil || settled {
			return
		}
		d.status("waiting for the time of day from a time server, a minute at most")
		select {
		case <-ctx.Done():
			return
		case <-time.After(clockPause):
		}
	}
	d.log.Warn("no time server answers; going on with the time of the clock", "now", time.Now().UTC())
}

// beganAt says whether a clock that shows now has probably run from the last known time since the machine was switched
// on. Where nothing is known, as in tests, there is no doubt.
func beganAt(now, known time.Time, up time.Duration) bool {
	return !known.IsZero() && now.Sub(known) < up+clockDoubt
}

// batteryPast says whether the machine has a hardware clock that is past the last known time. One without a battery began
// long before it, and nothing but a time server's word is ever written to it.
func batteryPast(path string, known time.Time) bool {
	text, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	seconds, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return err == nil && time.Unix(seconds, 0).After(known)
}
