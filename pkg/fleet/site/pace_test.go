package site

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// shop returns the report of that many machines, and problems of the cluster.
func shop(machines int, problems ...problem.Problem) fleet.Report {
	r := fleet.Report{SeesCluster: true, Problems: on("", problems)}
	for i := range machines {
		r.Machines = append(r.Machines, fleet.Machine{
			Name: fmt.Sprintf("till-%03d", i), Role: "agent", Ready: true, Version: "1.4.2", Architecture: "amd64", Address: "10.0.0.7",
			Model: "Acme Box 3", Serial: "S-0421-0007", MemoryBytes: 4 << 30, DiskBytes: 64 << 30, DiskUsedPercent: 35, LastBackup: time.Unix(1.8e9, 0),
		})
	}
	return r
}

func TestTrafficOfAWeek(t *testing.T) {
	const days, minutes = 7, 7 * 24 * 60
	for _, tt := range []struct {
		name        string
		at          func(minute int) fleet.Report
		least, most int // reports a day
	}{
		{"idle", func(int) fleet.Report { return shop(10) }, 0, 0},
		{"an age in a text", func(m int) fleet.Report { return shop(10, problem.BackupOverdue.New("", "for %dm", m)) }, 20, 24},
		{"an age in a full report", func(m int) fleet.Report { return shop(60, problem.BackupOverdue.New("", "for %dm", m)) }, 4, 8},
		{"pods with new names", func(m int) fleet.Report {
			return shop(10, problem.PodCrashing.New(fmt.Sprint("Pod a/", m), "it crashes"))
		}, 24, 48},
		{"a warning that comes and goes", func(m int) fleet.Report {
			return shop(10, problem.List{problem.WorkloadDegraded.New("Deployment a/b", "1 of 2")}[:m%2]...)
		}, 24, 48},
	} {
		var p pacer
		sent, bytes := 0, 0
		for m := 0; m < minutes; m += 5 {
			if r := tt.at(m); p.admit(r, time.Unix(int64(m)*60, 0)) {
				text, _ := json.Marshal(r)
				sent, bytes = sent+1, bytes+len(text)+packetBytes
			}
		}
		t.Logf("%s: %d reports and %d bytes a day", tt.name, sent/days, bytes/days)
		if sent/days < tt.least || sent/days > tt.most || bytes/days > dailyBytes*11/10 {
			t.Errorf("%s: want %d to %d reports and about %d bytes at most", tt.name, tt.least, tt.most, dailyBytes)
		}
		if !p.admit(shop(10, problem.StoreNoQuorum.New("", "1 of 3")), time.Unix(minutes*60, 0)) {
			t.Errorf("%s: a new error must wait", tt.name)
		}
	}
}
