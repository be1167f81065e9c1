package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/childerror"
	"github.com/cairn-os/cairn/pkg/problem"
)

const day = 24 * time.Hour

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newServer returns a server that backs up at 03:00 in its zone, which is 02:00 in UTC.
func newServer(t *testing.T) Machine {
	m := Machine{Root: t.TempDir(), Server: true, Config: config.Backup{Schedule: "0 3 * * *", Folder: "/usb"}, Zone: time.FixedZone("CET", 3600)}
	for _, path := range []string{recordPath, lockPath} {
		must(t, os.MkdirAll(filepath.Dir(m.path(path)), 0o700))
	}
	return m
}

func arrive(m Machine, at time.Time) error {
	r, err := m.Begin(at)
	r.Last, r.Arrived = &status.SentBackup{Target: m.Config.Target(), Time: at}, at
	return errors.Join(err, m.Succeeded(r))
}

func addClaim(t *testing.T, m Machine, node string) {
	must(t, volumes.List{Node: "till", Volumes: []volumes.Volume{{Namespace: "shop", Claim: "db", Node: node, Backup: true}}}.Save(m.path(volumes.ListPath)))
}

// run runs a scheduler for d, and returns the times of its attempts. The first few fail. A bubble's clock starts at midnight, UTC.
func run(t *testing.T, m Machine, d time.Duration, failures int, settled bool) string {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var attempts []string
	Scheduler{Machine: m, Settled: func() bool { return settled }, Log: slog.New(slog.DiscardHandler), Send: func(context.Context) error {
		if attempts = append(attempts, time.Now().UTC().Format("2/15:04:05")); len(attempts) <= failures {
			return errors.New("away")
		}
		return arrive(m, time.Now())
	}}.Run(ctx)
	return strings.Join(attempts, " ")
}

func TestScheduler(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare  func(t *testing.T, m *Machine)
		failures int
		want     string
	}{
		"the first one at once": {func(*testing.T, *Machine) {}, 0, "1/00:00:00 1/02:00:00 2/02:00:00"},
		"a restart sends none":  {func(t *testing.T, m *Machine) { must(t, arrive(*m, time.Now().Add(-time.Hour))) }, 0, "1/02:00:00 2/02:00:00"},
		"one for a week off":    {func(t *testing.T, m *Machine) { must(t, arrive(*m, time.Now().Add(-7*day))) }, 0, "1/00:00:00 1/02:00:00 2/02:00:00"},
		"the clock went back":   {func(t *testing.T, m *Machine) { must(t, arrive(*m, time.Now().Add(400*day))) }, 0, "1/00:00:00 1/02:00:00 2/02:00:00"},
		"a new target": {func(t *testing.T, m *Machine) {
			must(t, arrive(*m, time.Now()))
			m.Config.Folder = "/nas"
		}, 0, "1/00:00:00 1/02:00:00 2/02:00:00"},
		"back-off": {func(*testing.T, *Machine) {}, 10, "1/00:00:00 1/00:00:15 1/00:00:45 1/00:01:45 1/00:03:45 1/00:07:45 1/00:15:45 " +
			"1/00:31:45 1/01:03:45 1/02:00:00 1/03:00:00 2/02:00:00"},
		"manual":                   {func(_ *testing.T, m *Machine) { m.Config.Schedule = config.ManualBackups }, 0, ""},
		"no target":                {func(_ *testing.T, m *Machine) { m.Config = config.Backup{} }, 0, ""},
		"an agent without volumes": {func(t *testing.T, m *Machine) { m.Server = false; addClaim(t, *m, "office") }, 0, ""},
		"an agent with a volume":   {func(t *testing.T, m *Machine) { m.Server = false; addClaim(t, *m, "till") }, 0, "1/00:00:00 1/02:00:00 2/02:00:00"},
		"a person's run": {func(t *testing.T, m *Machine) {
			lock, err := m.Lock()
			must(t, err)
			if _, err := m.Lock(); !errors.Is(err, ErrRunning) {
				t.Errorf("a second lock: %v", err)
			}
			time.AfterFunc(3*time.Hour-time.Second, lock.Release)
		}, 0, "1/03:00:00 2/02:00:00"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newServer(t)
				tt.prepare(t, &m)
				if got := run(t, m, day+3*time.Hour, tt.failures, true); got != tt.want {
					t.Errorf("attempts at %s; want %s", got, tt.want)
				}
			})
		})
	}
}

func TestMachineThatNeverSettles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newServer(t)
		if got := run(t, m, 10*time.Minute+time.Second, 1, false); got != "1/00:10:00" {
			t.Errorf("attempts at %s", got)
		}
		if st := m.Status(time.Now()); st.Error != "away" {
			t.Errorf("the status does not show the failure: %+v", st)
		}
	})
}

func TestStatus(t *testing.T) {
	now := time.Date(2026, 12, 26, 12, 0, 0, 0, time.UTC)
	fail := func(m *Machine) { must(t, m.Failed(errors.New("full"), now.Add(-time.Hour))) }
	for _, tt := range []struct {
		prepare       func(m *Machine)
		verdict, line string
	}{
		{func(m *Machine) { m.Config = config.Backup{} }, "Healthy.", "no backup has left this machine; cairn.backup has no target"},
		{func(m *Machine) { m.Config, m.Server = config.Backup{}, false; addClaim(t, *m, "till") }, "Healthy.", "backups have the claims shop/db"},
		{func(m *Machine) { m.Server = false }, "Healthy.", "nothing to send"},
		{func(m *Machine) {}, "Healthy.", "the next one is due"},
		{func(m *Machine) { must(t, arrive(*m, now.Add(-3*time.Hour))) }, "Healthy.", "3h ago: 0.0 MB to /usb; the next one is at 2026-12-27 03:00 CET"},
		{func(m *Machine) { must(t, arrive(*m, now.Add(-3*day))) }, "a backup is overdue: the last backup left this machine 3d ago", "due"},
		{func(m *Machine) { _, _ = m.Begin(now.Add(-2 * day)) }, "a backup is overdue: no backup has left", "due"},
		{func(m *Machine) { m.Config.Schedule = config.ManualBackups; must(t, arrive(*m, now.Add(-90*day))) }, "Healthy.", "none is scheduled"},
		{fail, "Unhealthy for 60m: the backup to /usb failed: full.", "the last attempt failed: full"},
		{func(m *Machine) { fail(m); must(t, arrive(*m, now)) }, "Healthy.", "0s ago"},
		{func(m *Machine) { fail(m); m.Config.Folder = "/nas" }, "Healthy.", "due, for /nas"},
	} {
		m := newServer(t)
		tt.prepare(&m)
		st := status.Status{Backup: m.Status(now)}
		verdict, lines := st.Judge().String(), strings.Join(st.Backup.Lines(), "; ")
		if !strings.Contains(verdict, tt.verdict) || !strings.Contains(lines, tt.line) {
			t.Errorf("%s %s; want %q and %q", verdict, lines, tt.verdict, tt.line)
		}
	}
}

func TestProblems(t *testing.T) {
	now := time.Now()
	setAside := func(m *Machine) {
		must(t, m.Succeeded(Record{Arrived: now, Last: &status.SentBackup{Target: "/usb", Time: now, Predecessor: "cairn-till-9.age"}}))
	}
	for name, tt := range map[string]struct {
		prepare func(m *Machine)
		want    []problem.Code
		healthy bool
	}{
		"a server without a target": {func(m *Machine) { m.Config = config.Backup{} }, []problem.Code{problem.BackupNotConfigured}, true},
		"an agent with a claim": {func(m *Machine) {
			m.Config, m.Server = config.Backup{}, false
			addClaim(t, *m, "till")
		}, []problem.Code{problem.BackupNotConfigured}, true},
		"an agent without data": {func(m *Machine) { m.Config, m.Server = config.Backup{}, false }, nil, true},
		"the target went away":  {func(m *Machine) { must(t, arrive(*m, now)); m.Config = config.Backup{} }, []problem.Code{problem.BackupTargetRemoved}, true},
		"a blank replacement":   {setAside, []problem.Code{problem.BackupSetAside}, false},
		"that has a new target": {func(m *Machine) { setAside(m); m.Config.Folder = "/nas" }, nil, true},
	} {
		m := newServer(t)
		tt.prepare(&m)
		st := status.Status{Backup: m.Status(now)}
		if st.Conclude(now); !slices.Equal(st.Problems.Codes(), tt.want) || st.Verdict.Healthy != tt.healthy {
			t.Errorf("%s: %v; want %v, healthy: %v", name, st.Problems, tt.want, tt.healthy)
		}
	}
}

// TestLastDiffers checks that the status does not credit the last backup with what only the next one has.
func TestLastDiffers(t *testing.T) {
	files := status.Omissions{{Kind: status.OtherFiles}}
	for want, last := range map[string]status.SentBackup{
		"encrypted to ana; the last one is of an earlier release":             {},
		"encrypted to ana; the last one lacks the claims shop/db; left out: ": {LeftOut: files, Recipients: []string{"ana"}},
		"encrypted to ana; the last one is encrypted to ana, ben; left out: ": {LeftOut: files, Recipients: []string{"ana", "ben"}, Claims: []string{"shop/db"}},
		"encrypted to ana; left out: ":                                        {LeftOut: files, Recipients: []string{"ana"}, Claims: []string{"shop/db"}},
	} {
		m := newServer(t)
		m.Recipients.Names = []string{"ana"}
		addClaim(t, m, "till")
		must(t, m.Succeeded(Record{Last: &last}))
		if got := strings.Join(m.Status(time.Now()).Lines(), "; "); !strings.Contains(got, want) {
			t.Errorf("%s; want %q", got, want)
		}
	}
}

// TestSpread checks that machines with one schedule start at different times, each always at its own.
func TestSpread(t *testing.T) {
	firsts, offsets := map[string]bool{}, map[string]bool{}
	const machines = 20
	for i := range machines {
		synctest.Test(t, func(t *testing.T) {
			m := newServer(t)
			must(t, errors.Join(os.MkdirAll(filepath.Dir(m.path(idPath)), 0o700), os.WriteFile(m.path(idPath), fmt.Appendf(nil, "%032x\n", i), 0o600)))
			at := strings.Fields(run(t, m, day+3*time.Hour, 0, true))
			if len(at) != 3 || at[0] >= "1/00:00:30" || at[1] < "1/02:00:00" || at[1] >= "1/02:15:00" || at[1][1:] != at[2][1:] {
				t.Fatalf("attempts at %v; want one within 30 s, and one each day at the same time within 15 minutes", at)
			}
			firsts[at[0]], offsets[at[1]] = true, true
		})
	}
	if len(firsts) < machines/2 || len(offsets) < machines-2 {
		t.Errorf("%d machines begin at %v, and go on at %v", machines, firsts, offsets)
	}
}

func TestAwait(t *testing.T) {
	for name, tt := range map[string]struct {
		moves time.Duration
		want  error
	}{"a slow uplink": {2 * day, nil}, "a child that hangs and cannot be killed": {time.Hour, errStalled}} {
		synctest.Test(t, func(t *testing.T) {
			ended, begin := make(chan error, 1), time.Now()
			defer time.AfterFunc(day, func() { ended <- nil }).Stop()
			var stopped error
			err := await(ended, func() string { return strconv.Itoa(int(min(time.Since(begin), tt.moves) / (10 * time.Minute))) },
				func(cause error) { stopped = cause })
			if err != tt.want || stopped != tt.want {
				t.Errorf("%s: returns %v, and stops it with %v; want %v", name, err, stopped, tt.want)
			}
		})
	}
}

// TestMain makes the test's program the Child, if it is called so.
func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "child" {
		os.Exit(m.Run())
	}
	parent := childerror.FindParent()
	switch os.Args[2] {
	case "succeeds":
		os.Exit(len(os.Getenv("GOMEMLIMIT")))
	case "fails":
		parent.Send(errors.New("full"))
	case "finds another":
		parent.Send(fmt.Errorf("lock: %w", ErrRunning))
	}
	os.Exit(2)
}

func TestChild(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "1GiB")
	for role, want := range map[string]string{
		"succeeds": "<nil>", "fails": "full", "finds another": "lock: " + ErrRunning.Error(), "crashes": "its process ended: exit status 2",
	} {
		err := Child{Argv: []string{os.Args[0], "child", role}, Machine: newServer(t), Log: slog.New(slog.DiscardHandler)}.Run(t.Context())
		if fmt.Sprint(err) != want || errors.Is(err, ErrRunning) != (role == "finds another") {
			t.Errorf("a child that %s: %#v; want %q", role, err, want)
		}
	}
}
