//go:build linux

package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

func TestProgressWithoutTerminal(t *testing.T) {
	for _, tt := range []struct {
		name       string
		perPercent time.Duration
		lines      int // of the step write
	}{
		{"from a USB drive", 10 * time.Millisecond, 1},
		{"on a fast network", 300 * time.Millisecond, 11},
		{"on a slow uplink", 20 * time.Second, 101},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			bar := progressBar{w: &out}
			bar.show(upgrade.Progress{Step: history.StepCheck})
			for done := range int64(101) {
				bar.show(upgrade.Progress{Step: history.StepWrite, Image: "root", Done: done, Total: 100})
				time.Sleep(tt.perPercent)
			}
			got := out.String()
			if !strings.HasPrefix(got, "check\nwrite root: 0 %, ") || strings.Count(got, "write root: ") != tt.lines {
				t.Errorf("%s: got %q; want the first step, and %d lines of the second", tt.name, got, tt.lines)
			}
		})
	}
}
