// Package uptime tells how long the kernel has been running.
package uptime

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now returns the time since the kernel started: CLOCK_BOOTTIME of clock_gettime(2). Setting the clock does not change it. In a
// container it is the host's uptime.
func Now() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts) // it fails only for an unknown clock or a bad address
	return time.Duration(ts.Nano())
}
