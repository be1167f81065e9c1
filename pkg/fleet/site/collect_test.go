package site

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// fixed is a machine whose state the test sets.
type fixed struct {
	status  status.Status
	cluster problem.List
	asked   int
}

func (f *fixed) Machine(context.Context) (status.Status, error) { return f.status, nil }

func (f *fixed) Cluster(context.Context, status.Status) problem.List { f.asked++; return f.cluster }

// apiServer returns a client of the node name, whose requests go to handle.
func apiServer(t *testing.T, name string, handle http.HandlerFunc) ownnode.Client {
	api := httptest.NewServer(handle)
	t.Cleanup(api.Close)
	address, _ := url.Parse(api.URL)
	return ownnode.Client{Name: name, Access: func() (kubeclient.Client, error) { return kubeclient.Client{HTTP: api.Client(), Server: address}, nil }}
}

func nodeJSON(name, ready string, annotations map[string]string) string {
	text, _ := json.Marshal(annotations)
	return fmt.Sprintf(`{"metadata": {"name": %q, "annotations": %s}, "status": {"conditions": [{"type": "Ready", "status": %q}],
		"addresses": [{"type": "InternalIP", "address": "10.0.0.9"}], "nodeInfo": {"architecture": "arm64", "osImage": "Cairn 1.4.1"}}}`, name, text, ready)
}

// annotationOf returns what an agent with that status writes into its Node.
func annotationOf(t *testing.T, name string, st status.Status) string {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var patch node
	written := make(chan struct{})
	api := apiServer(t, name, func(_ http.ResponseWriter, r *http.Request) {
		if err := json.NewDecoder(r.Body).Decode(&patch); err != nil || r.URL.Path != "/api/v1/nodes/"+name {
			t.Errorf("the agent writes to %s: %v", r.URL, err)
		}
		close(written)
	})
	go NewMember(MemberOptions{Node: api, Log: slog.New(slog.DiscardHandler)}).
		annotate(ctx, &collector{own: newOwn(t.TempDir(), name, "agent"), inspector: &fixed{status: st}}, func(status.Status) {})
	<-written
	return patch.Metadata.Annotations[status.ReportAnnotation]
}

func problemsOf(r fleet.Report) (all []string) {
	for _, p := range r.Problems {
		all = append(all, fmt.Sprint(p.Severity, " ", p.Code, " ", p.Machine))
	}
	return all
}

func TestCollect(t *testing.T) {
	backup := time.Unix(1.8e9, 0).UTC()
	till := annotationOf(t, "till-1", status.Status{
		Node: &status.Node{Ready: true}, Release: status.Release{Version: "1.4.2"}, Rollback: "version 1.4.3 was rolled back",
		Hardware: status.Hardware{Serial: "S-1", MemoryBytes: 8, DiskBytes: 100, DiskFreeBytes: 64}, Backup: &status.Backup{Last: &status.SentBackup{Time: backup}},
		Problems: problem.List{problem.BackupFailed.New("", "a"), problem.DiskWornOut.New("disk sda", "b")},
	})
	const failed = `[{"code": "BackupFailed", "severity": "error", "text": "a"}]`
	const lies = `{"machines": [{"name": "server", "role": "server", "ready": true}, {"name": "ghost"}],
		"problems": [{"code": "ConfigWarning", "severity": "warning", "machine": "server"}, {"code": "<b>", "severity": "error"}]}`
	var down atomic.Bool
	api := apiServer(t, "server", func(w http.ResponseWriter, r *http.Request) {
		switch {
		case down.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.FormValue("continue") == "":
			fmt.Fprintf(w, `{"metadata": {"continue": "2"}, "items": [%s, %s]}`, nodeJSON("server", "False", nil),
				nodeJSON("till-1", "True", map[string]string{status.ReportAnnotation: till, status.ProblemsAnnotation: failed}))
		default:
			fmt.Fprintf(w, `{"items": [%s, %s]}`, nodeJSON("till-2", "Unknown", map[string]string{status.ProblemsAnnotation: failed}),
				nodeJSON("thief", "True", map[string]string{status.ReportAnnotation: lies}))
		}
	})
	repeated := problem.BackupFailed.New("Node till-1", "a")
	repeated.Severity = problem.Warning
	machine := &fixed{
		status:  status.Status{Node: &status.Node{Ready: true}, Problems: problem.List{problem.HubUnreachable.New("", "a"), problem.StoreDiskLow.New("", "b")}},
		cluster: problem.List{repeated, problem.NodeDown.New("Node till-2", "c"), problem.WorkloadDegraded.New("Deployment a/b", "d")},
	}
	c := collector{own: newOwn(t.TempDir(), "server", "server"), inspector: machine, api: api}
	got := fit(c.site(t.Context()), fleet.MaxReport)
	plain := func(name string, ready bool) fleet.Machine {
		return fleet.Machine{Name: name, Role: "agent", Ready: ready, Version: "1.4.1", Architecture: "arm64", Address: "10.0.0.9"}
	}
	want := []fleet.Machine{{Name: "server", Role: "server", Ready: true, Architecture: runtime.GOARCH, Address: "10.0.0.9"}, plain("thief", true), {
		Name: "till-1", Role: "agent", Ready: true, Version: "1.4.2", Architecture: "arm64", Address: "10.0.0.9", Serial: "S-1",
		MemoryBytes: 8, DiskBytes: 100, DiskUsedPercent: 35, LastBackup: backup, LastFailure: "version 1.4.3 was rolled back",
	}, plain("till-2", false)}
	if d := cmp.Diff(want, got.Machines); d != "" || !got.SeesCluster {
		t.Errorf("SeesCluster is %v; the machines (-want +got):\n%s", got.SeesCluster, d)
	}
	if d := cmp.Diff([]string{
		"error BackupFailed till-1", "warning StoreDiskLow server", "warning DiskWornOut till-1", "warning ConfigWarning thief",
		"warning NodeDown till-2", "warning WorkloadDegraded ",
	}, problemsOf(got)); d != "" {
		t.Errorf("the problems (-want +got):\n%s", d)
	}
	if c.site(t.Context()); machine.asked != 1 {
		t.Errorf("two reports without a change have asked the cluster %d times", machine.asked)
	}

	down.Store(true)
	got = fit(c.site(t.Context()), fleet.MaxReport)
	if got.SeesCluster || len(got.Machines) != 1 || fmt.Sprint(problemsOf(got)) != "[error StatusIncomplete server warning StoreDiskLow server]" {
		t.Errorf("without its API the server reports %+v; want itself, and an error", got)
	}
}

func TestDiskBetweenTwoSteps(t *testing.T) {
	var got []int
	last := 0
	for _, used := range []int64{37, 38, 37, 39, 37, 36, 100} {
		last = usedPercent(status.Hardware{DiskBytes: 100, DiskFreeBytes: 100 - used}, last)
		got = append(got, last)
	}
	if fmt.Sprint(got) != "[35 35 35 40 40 35 100]" {
		t.Errorf("the steps are %v", got)
	}
}

// server is a Member that is one.
type server struct{ *Member }

func (s server) Hub() status.Hub { return *s.Member.Hub() }

// TestServerOnWhichNothingRuns has a key that comes late, and no process that answers.
func TestServerOnWhichNothingRuns(t *testing.T) {
	h, root := startHub(t), t.TempDir()
	none := filepath.Join(root, "none")
	m := NewMember(MemberOptions{
		Fleet: config.Fleet{URL: h.URL, Token: tokenOf(hubKey)}, Server: true, KeyFile: filepath.Join(root, "key"), Log: slog.New(slog.DiscardHandler),
		Paths: inspect.Paths{Root: root, Daemon: none, Init: none, Store: none, Control: none, Node: none},
		Node:  ownnode.Client{Name: "server-1", Access: func() (kubeclient.Client, error) { return kubeclient.Client{}, os.ErrNotExist }},
	})
	go m.Run(t.Context())
	shows(t, server{m}, status.HubConnecting)
	if err := os.WriteFile(m.o.KeyFile, []byte("a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	h.ask(t, "PUT", fleet.StandingPath, `{"protocol": 1, "name": "a"}`)
	shows(t, server{m}, status.HubConnected)
	var got fleet.Report
	err := json.NewDecoder(h.ask(t, "GET", fleet.ReportsPath, "").Body).Decode(&got)
	if err != nil || got.SeesCluster || len(got.Machines) != 1 || fmt.Sprint(problemsOf(got)) != "[error StatusIncomplete server-1]" {
		t.Errorf("the report is %+v, %v; want the server, and an error", got, err)
	}
}
