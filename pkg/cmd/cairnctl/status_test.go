//go:build linux

package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/loadavg"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestStatusShowsLoad(t *testing.T) {
	p, _ := world(t)
	p.root = t.TempDir()
	for load, want := range map[string]string{"0.25": `\nLoad +0.25 on \d+ CPUs?\n`, "9999.00": `\nLoad +9999.00 on \d+ CPUs?: overloaded`} {
		plant(t, p.root, map[string]string{"/proc/loadavg": load + " 0.10 0.05 1/80 900\n"})
		if out, _, _ := cairnctl(t, p, "status"); !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("the status lacks %q:\n%s", want, out)
		}
	}
}

func TestStatusFitsOneScreen(t *testing.T) {
	st := example()
	st.Config.Problem, st.Role, st.Store, st.Backup, st.Clock = "", "server", &status.Store{}, &status.Backup{}, &status.Clock{}
	st.Interfaces, st.Hardware = status.Interfaces{{Name: "eth0"}}, status.Hardware{DiskBytes: 1, MemoryBytes: 1, Load: loadavg.Load{CPUs: 1}}
	st.Conclude(time.Now(), slices.Repeat(problem.List{problem.WorkloadDown.New("Pod shop/till", "down")}, 100)...)
	var out strings.Builder
	if err := printStatus(&out, st, false); err != nil || strings.Count(out.String(), "\n") > 24 {
		t.Errorf("printStatus() = %v; want at most 24 lines:\n%s", err, &out)
	}
}

func TestAlarmAgreesWithVerdict(t *testing.T) {
	for _, tt := range []struct {
		failed         string
		ready, healthy bool
		want           string
	}{
		{failed: "node: not Ready", want: "ALARM: node: not Ready (18s ago)"},
		{failed: "node: not Ready", ready: true, healthy: true, want: "node: not Ready (18s ago); the Node is Ready again"},
		{failed: "printer: refused", ready: true, want: "ALARM: printer: refused (18s ago)"},
	} {
		st := status.Status{Node: &status.Node{Ready: tt.ready}, Health: &status.Health{Alarmed: true, Text: tt.failed, AgeS: 18}}
		name, text, _ := strings.Cut(tt.failed, ": ")
		st.Health.Failing = []status.FailedCheck{{Name: name, Text: text}}
		st.Conclude(time.Now())
		if got, verdict := healthText(st), st.Verdict; got != tt.want || verdict.Healthy != tt.healthy {
			t.Errorf("%q stands below %q; want %q, healthy: %v", got, verdict, tt.want, tt.healthy)
		}
	}
}

func TestStatusSaysThatPodsRunOffline(t *testing.T) {
	st := status.Status{Processes: []status.Process{{Name: "node", State: "starting"}}}
	reported := problem.List{problem.RunsOffline.New("", "runs 2 pods")}
	for _, pod := range strings.Fields("a b c d e f g") {
		reported = append(reported, problem.PodWaitsForServer.New("Pod "+pod, "it waits"))
	}
	st.Conclude(time.Now(), reported...)
	var out strings.Builder
	if err := printStatus(&out, st, false); err != nil {
		t.Fatal(err)
	}
	if text := out.String(); !strings.Contains(text, "[RunsOffline]\nand 2 more") || st.Problems.Has(problem.ProcessStarting) {
		t.Errorf("want RunsOffline, and no process that starts:\n%s", text)
	}
}
