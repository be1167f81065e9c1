package status

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/problem"
)

var now = time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)

func TestConclude(t *testing.T) {
	type codes = []problem.Code
	ready := func(name string) Process { return Process{Name: name, State: "ready"} }
	process := func(p Process) Status { return Status{UptimeS: 200, Processes: []Process{p}} }
	node, unreachable := &Node{Name: "till-1", Ready: true, Reason: "KubeletReady"}, &Node{Reason: Unreachable, Message: "i/o timeout"}
	nodeCheck := &Health{Failing: []FailedCheck{{NodeCheck, "not Ready"}}}
	starting := []Process{{Name: "node", State: "starting", SinceS: 19}}
	for _, tt := range []struct {
		name    string
		status  Status
		want    codes
		verdict string // a part of it
	}{
		{"healthy, with a spare port and an unplugged modem", Status{
			Processes: []Process{{Name: "join", State: "done", LastExit: "exit status 0"}, ready("store")}, Node: node,
			Store: &Store{Healthy: true}, Health: &Health{Healthy: true}, Config: &Config{Generation: 1},
			Interfaces: Interfaces{{Name: "eth0"}, {Name: "eth1", Carrier: true, Gateway: "10.0.0.1"}, {Name: "lte", Missing: true}},
		}, nil, "Healthy."},
		{"no cable", Status{Interfaces: Interfaces{{Name: "eth0"}, {Name: "wlan0", WiFi: true}}, Node: unreachable},
			codes{problem.NetworkDown, problem.APIUnreachable}, "eth0 has no carrier; wlan0 has no carrier. Check the cable"},
		{"no card", Status{Interfaces: Interfaces{{Name: "enp3s0", Missing: true}}}, codes{problem.NetworkDown}, "enp3s0 is not found. Compare the config file"},
		{"hangs", Status{UptimeS: 100, Processes: []Process{{Name: "node", State: Silent, SinceS: 65}}, Node: &Node{Reason: "KubeletAway"}, Health: nodeCheck},
			codes{problem.ProcessHung, problem.NodeNotReady}, "Unhealthy for 35s: process node: it does not answer. Init restarts it after a minute."},
		{"overloaded", process(Process{Name: "control", State: Silent, Starved: true}), codes{problem.ProcessStarved}, "`top`"},
		{"waits", Status{UptimeS: 200, Processes: []Process{
			{Name: "store", State: "starting", SinceS: 20, Message: "no-leader:  start the\nother servers."}, {Name: "control", State: "waiting"},
		}}, codes{problem.ProcessStarting, problem.ProcessStarting}, "for 3m: process store: it is starting: no-leader: start the other servers. See"},
		{"just booted", Status{UptimeS: 29, Processes: starting}, codes{problem.ProcessStarting}, "wait a minute"},
		{"starts slowly", process(starting[0]), codes{problem.ProcessStarting}, "it is starting. See `cairnctl logs node`"},
		{"an agent boots without a server", Status{
			UptimeS: 29, Role: config.RoleAgent, Processes: starting, Node: unreachable, Links: []Link{{Server: "10.0.0.1:6443", Problem: "dial tcp: no route to host"}},
		}, codes{problem.ServersUnreachable, problem.ProcessStarting, problem.APIUnreachable}, "no server answers at 10.0.0.1:6443: no route to host"},
		{"an agent has not tried yet", Status{Role: config.RoleAgent, Processes: starting, Node: &Node{}, Links: []Link{{Server: "a", Problem: Connecting}}},
			codes{problem.ProcessStarting, problem.NodeNotReady}, "wait a minute"},
		{"a server refuses the link", Status{Role: config.RoleAgent, Node: unreachable, Links: []Link{{Server: "a", Problem: "403", Refused: true}}},
			codes{problem.APIUnreachable, problem.RemoteLinkDown}, "no API server answers"},
		{"one of two servers is off", Status{Role: config.RoleAgent, Node: node, Links: []Link{{Server: "a", Problem: "i/o timeout"}, {Server: "b"}}}, codes{problem.RemoteLinkDown}, "Healthy."},
		{"crashed", process(Process{Name: "control", State: "backoff", LastExit: "exit status 1", Failures: 1, LastError: "bad flag"}),
			codes{problem.ProcessCrashing}, "it has ended (exit status 1): bad flag"},
		{"starts after a crash", process(Process{Name: "control", State: "starting", LastExit: "exit status 1", Failures: 1, LastError: "bad flag"}),
			codes{problem.ProcessCrashing}, "bad flag"},
		{"ready between crashes", process(Process{Name: "dns", State: "ready", ReadyS: 195, Failures: 4}), codes{problem.ProcessCrashing}, "4 times"},
		{"recovered from crashes", process(Process{Name: "dns", State: "ready", ReadyS: 100, Failures: 4}), nil, "Healthy."},
		{"stopped", process(Process{Name: "sshd", State: "stopped"}), codes{problem.ProcessStopped}, "`cairnctl start sshd`"},
		{"32 bits", process(Process{Name: "control", State: "ready", AddressPercent: 90}), codes{problem.AddressSpaceLow}, "90%"},
		{"installer", Status{Config: &Config{Idle: IdleInstaller}, Processes: []Process{{Name: "install", State: "backoff", Message: "/dev/sda is not blank"}}},
			codes{problem.NotInstalled, problem.ProcessCrashing}, "Cairn is not installed: /dev/sda is not blank"},
		{"no quorum", Status{Store: &Store{Text: "follower, no quorum"}, Node: unreachable, Processes: []Process{{Name: "control", State: "ready", Message: "busy"}}},
			codes{problem.StoreNoQuorum, problem.APIUnreachable, problem.ProcessDegraded}, "the store: follower, no quorum"},
		{"a voter is off", Status{Store: &Store{Healthy: true, Offline: []string{"b"}}}, codes{problem.StoreVoterOffline}, "Healthy."},
		{"cut off for long", Status{UptimeS: 20000, Node: &Node{Reason: Unreachable, LastReadyS: 2000}}, codes{problem.APIUnreachable}, "for 5h"},
		{"a probe fails", Status{Node: node, Health: &Health{Failing: []FailedCheck{{"probe till", "ended with 1"}}}},
			codes{problem.HealthCheckFailed}, "check probe till: ended with 1"},
		{"Ready since the last check", Status{Node: node, Health: nodeCheck}, nil, "Healthy."},
		{"earlier config", Status{Config: &Config{Generation: 7, Problem: "config.yaml:2: hostnam"}}, codes{problem.ConfigInvalid}, "an earlier one is in use"},
		{"no config", Status{Config: &Config{Idle: IdleWrong, Problem: "config.yaml:2: hostnam"}}, codes{problem.ConfigUnusable}, "joins no cluster"},
		{"broken disk", Status{Node: node, DataDisk: "it has an error", DataDiskFailed: true}, codes{problem.DataDiskFailed}, "replace the disk"},
		{"warnings come last", Status{
			Drivers: &Drivers{Missing: []MissingDriver{{Set: "sound"}}}, DataDisk: "repaired", Rollback: "1.1", Backup: &Backup{Target: "/usb", Overdue: true},
		}, codes{problem.BackupOverdue, problem.DataDiskRepaired, problem.UpgradeRolledBack, problem.DriverMissing}, "overdue"},
	} {
		s := tt.status
		s.Conclude(now)
		if got := s.Problems.Codes(); !slices.Equal(got, tt.want) {
			t.Errorf("%s: codes %v; want %v", tt.name, got, tt.want)
		}
		if !strings.Contains(s.Verdict.String(), tt.verdict) {
			t.Errorf("%s: verdict %q; want %q in it", tt.name, s.Verdict, tt.verdict)
		}
	}
}

func TestReportedCausesComeFirst(t *testing.T) {
	s := Status{Node: &Node{Reason: Unreachable}}
	s.Conclude(now, problem.WorkloadDown.New("Deployment shop/till", "down"), problem.DataDiskFailed.New("", "broken").From(now.Add(-time.Hour)))
	want := []problem.Code{problem.DataDiskFailed, problem.APIUnreachable, problem.WorkloadDown}
	if got := s.Problems.Codes(); !slices.Equal(got, want) || s.Verdict.Code != want[0] || s.Verdict.ForS != 3600 {
		t.Errorf("codes %v, verdict %+v; want %v, the first since an hour", got, s.Verdict, want)
	}
}

func TestProblemsKeepTheirBeginning(t *testing.T) {
	s := Status{Interfaces: Interfaces{{Name: "eth0"}}}
	s.Problems = problem.List{problem.NetworkDown.New("", "earlier words").From(now.Add(-time.Hour)), problem.BackupOverdue.New("", "over").From(now)}
	s.Conclude(now)
	if len(s.Problems) != 1 || s.Verdict.ForS != 3600 {
		t.Errorf("problems %v, verdict %+v; want only the network, since an hour", s.Problems, s.Verdict)
	}
}
