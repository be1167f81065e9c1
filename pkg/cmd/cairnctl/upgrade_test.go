//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

func TestProgressWithoutTerminal(t *testing.T) {
	var out strings.Builder
	bar := progressBar{w: &out}
	bar.show(upgrade.Progress{Step: history.StepCheck})
	for done := range int64(101) {
		bar.show(upgrade.Progress{Step: history.StepWrite, Image: "root", Done: done, Total: 100})
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 12 || lines[0] != "check" || !strings.HasPrefix(lines[6], "write root: 50 %, ") {
		t.Errorf("got %q; want the first step, and a line for each tenth of the second", lines)
	}
}
