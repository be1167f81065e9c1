package uptime

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestNowAgreesWithSysinfo(t *testing.T) {
	before := Now()
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		t.Fatal(err)
	}
	after := Now()
	if between := time.Duration(info.Uptime) * time.Second; between < before-time.Second || between > after+time.Second {
		t.Errorf("Now() = %v, then %v; in between, sysinfo(2) said %v", before, after, between)
	}
}
