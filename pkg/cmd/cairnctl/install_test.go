//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func TestReleaseProblem(t *testing.T) {
	installed := release.Info{Version: "1.4.0", Kubernetes: "v1.36.4"}
	for next, want := range map[release.Info]string{
		installed: "",
		{Version: "1.10.0", Kubernetes: "v1.37.0"}:     "",
		{Version: "1.3.9", Kubernetes: "v1.36.4"}:      "the older 1.3.9",
		{Version: "1.4.0-rc.1", Kubernetes: "v1.36.4"}: "the older 1.4.0-rc.1",
		{Version: "2.0.0", Kubernetes: "v1.38.0"}:      "in one step",
	} {
		if got := releaseProblem(installed, next); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("releaseProblem(%s) = %q; want %q", next.Version, got, want)
		}
	}
}
