package exporter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

var quiet = slog.New(slog.DiscardHandler)

// expectSeries scrapes e, and compares all series but the time.
func expectSeries(t *testing.T, e *Exporter, want ...string) {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(e)
	families, err := registry.Gather()
	var text strings.Builder
	for _, f := range families {
		_, writeErr := expfmt.MetricFamilyToText(&text, f)
		err = errors.Join(err, writeErr)
	}
	if err != nil {
		t.Error(err)
	}
	var got []string
	for line := range strings.Lines(text.String()) {
		if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "cairn_time_seconds ") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("series (-want +got):\n%s", diff)
	}
}

// only returns an Exporter with one collector.
func only(name string, c collector) *Exporter {
	return &Exporter{opt: Options{Log: quiet}, collectors: map[string]collector{name: c}}
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestNothingAnswers(t *testing.T) {
	absent := filepath.Join(t.TempDir(), "absent")
	expectSeries(t, New(Options{Root: absent, Server: true, TLSDir: absent, Status: inspect.New(inspect.Paths{Daemon: absent, Init: absent}).Full, Cairnd: absent, Store: absent, Log: quiet}),
		`cairn_backup_age_seconds +Inf`,
		`cairn_collector_success{collector="backup"} 1`,
		`cairn_collector_success{collector="cairnd"} 0`,
		`cairn_collector_success{collector="certificates"} 0`,
		`cairn_collector_success{collector="disks"} 0`,
		`cairn_collector_success{collector="release"} 0`,
		`cairn_collector_success{collector="store"} 0`,
		`cairn_collector_success{collector="summary"} 0`,
		`cairn_machine_healthy 0`,
	)
}

func TestProblems(t *testing.T) {
	o := Options{Status: func(context.Context) (st status.Status, _ error) {
		st.Conclude(time.Now(), problem.WorkloadDown.New("a", "down"), problem.NodeDown.New("b", "off"), problem.WorkloadDown.New("c", "down"))
		return st, nil
	}}
	expectSeries(t, only("summary", o.problems), `cairn_collector_success{collector="summary"} 1`, `cairn_machine_healthy 0`,
		`cairn_problems{code="NodeDown",severity="warning"} 1`, `cairn_problems{code="WorkloadDown",severity="error"} 2`)
}

// TestHangingCollector has a collector that ignores its context, as one does that waits in the kernel.
func TestHangingCollector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		answers := make(chan struct{})
		e := only("disks", func(context.Context, *samples) error {
			runs.Add(1)
			<-answers
			return nil
		})
		e.collectors["release"] = func(context.Context, *samples) error { return nil }
		for range 3 {
			expectSeries(t, e, `cairn_collector_success{collector="disks"} 0`, `cairn_collector_success{collector="release"} 1`)
		}
		if n := runs.Load(); n != 1 {
			t.Errorf("the collector runs %d times; want once", n)
		}
		close(answers)
		synctest.Wait()
		expectSeries(t, e, `cairn_collector_success{collector="disks"} 1`, `cairn_collector_success{collector="release"} 1`)
	})
}

// attempts is a machine's history of upgrades.
type attempts struct {
	machineapi.Upgrades
	all []history.Attempt
	err error
}

func (a attempts) Attempts() ([]history.Attempt, error) { return a.all, a.err }

func TestCairnd(t *testing.T) {
	attempt := func(version string, verdict history.Verdict, reason history.Reason) history.Attempt {
		return history.Attempt{To: release.Info{Version: version}, Verdict: verdict, Reason: reason}
	}
	failed := attempt("1.5.0", history.RolledBack, history.Panic)
	confirmed := status.Slot{Name: "a", State: status.SlotConfirmed}
	for _, tt := range []struct {
		name     string
		status   status.Status
		upgrades machineapi.Upgrades
		want     []string
	}{
		{
			"healthy", status.Status{Slot: confirmed, Clock: &status.Clock{Synchronized: true, AgeS: 64.5}},
			attempts{all: []history.Attempt{attempt("1.5.1", history.Confirmed, ""), failed}},
			[]string{
				`cairn_clock_sync_age_seconds 64.5`, `cairn_collector_success{collector="cairnd"} 1`, `cairn_data_disk_error 0`,
				`cairn_upgrade_rolled_back{reason="",version=""} 0`, `cairn_upgrade_stalled 0`, `cairn_upgrade_trial 0`,
			},
		},
		{
			"stalled after a rollback", status.Status{Slot: confirmed, Clock: &status.Clock{}, UpgradeProblem: "no space", DataDisk: "repaired"},
			attempts{all: []history.Attempt{attempt("1.5.2", history.Pending, ""), attempt("1.5.1", history.Abandoned, history.Operator), failed}},
			[]string{
				`cairn_clock_sync_age_seconds +Inf`, `cairn_collector_success{collector="cairnd"} 1`, `cairn_data_disk_error 1`,
				`cairn_upgrade_rolled_back{reason="panic",version="1.5.0"} 1`, `cairn_upgrade_stalled 1`, `cairn_upgrade_trial 0`,
			},
		},
		{
			"no history", status.Status{Slot: status.Slot{Name: "b", State: status.SlotTrial}}, attempts{err: errors.New("input/output error")},
			[]string{
				`cairn_clock_sync_age_seconds +Inf`, `cairn_collector_success{collector="cairnd"} 0`, `cairn_data_disk_error 0`,
				`cairn_upgrade_stalled 0`, `cairn_upgrade_trial 1`,
			},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := listen(t)
			server := machineapi.Server{Status: func(context.Context) (status.Status, error) { return tt.status, nil }, Upgrades: tt.upgrades, Log: quiet}
			var serving sync.WaitGroup
			serving.Go(func() { _ = server.Serve(t.Context(), l) }) // a failure shows in the series
			t.Cleanup(serving.Wait)
			expectSeries(t, only("cairnd", Options{Cairnd: l.Addr().String()}.cairnd), tt.want...)
		})
	}
}

func TestRelay(t *testing.T) {
	const success, failure = `cairn_collector_success{collector="store"} 1`, `cairn_collector_success{collector="store"} 0`
	for _, tt := range []struct {
		code int
		body string
		want []string
	}{
		{http.StatusOK, "go_goroutines 9\n# TYPE cairn_store_member_online gauge\ncairn_store_member_online{name=\"a\"} 1\n",
			[]string{success, `cairn_store_member_online{name="a"} 1`}},
		{http.StatusOK, "cairn_store_has_leader yes\n", []string{failure}},
		{http.StatusServiceUnavailable, "", []string{failure}},
	} {
		t.Run(fmt.Sprint(tt.code), func(t *testing.T) {
			server := &httptest.Server{Listener: listen(t), Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(tt.code)
				_, _ = io.WriteString(w, tt.body) // a failure shows in the series
			})}}
			server.Start()
			defer server.Close()
			expectSeries(t, only("store", Options{Store: server.Listener.Addr().String()}.store), tt.want...)
		})
	}
}
