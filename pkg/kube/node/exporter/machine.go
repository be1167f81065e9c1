package exporter

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/linux/cgroup"
	"github.com/cairn-os/cairn/pkg/linux/wear"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func (o Options) release(_ context.Context, to *samples) error {
	info, err := release.Load(filepath.Join(o.Root, release.Path))
	if err != nil {
		return err
	}
	to.gauge(metricRelease, 1, info.Version, info.Kubernetes, info.Kernel)
	return nil
}

// problems counts what "cairnctl status" lists, so that an alert and the operator who follows it never get different answers.
func (o Options) problems(ctx context.Context, to *samples) error {
	st, err := o.Status(ctx)
	to.gauge(metricHealthy, flag(err == nil && st.Verdict.Healthy))
	counts := map[[2]string]float64{}
	for _, p := range st.Problems {
		counts[[2]string{string(p.Code), string(p.Severity)}]++
	}
	for labels, n := range counts {
		to.gauge(metricProblems, n, labels[:]...)
	}
	return err
}

// cairnd asks for the clock, the data disk and the upgrades.
func (o Options) cairnd(ctx context.Context, to *samples) error {
	client := machineapi.NewClient(o.Cairnd)
	st, err := client.Status(ctx)
	if err != nil {
		return err
	}
	syncAge := math.Inf(1)
	if st.Clock != nil && st.Clock.Synchronized {
		syncAge = float64(st.Clock.AgeS)
	}
	to.gauge(metricSyncAge, syncAge)
	to.gauge(metricDataDiskError, flag(st.DataDisk != ""))
	to.gauge(metricTrial, flag(st.Slot.State == status.SlotTrial))
	to.gauge(metricStalled, flag(st.UpgradeProblem != ""))

	var attempts []history.Attempt
	if st.Slot.Name != "" { // a machine without slots has no upgrades
		if attempts, err = client.Attempts(ctx); err != nil {
			return fmt.Errorf("list upgrades: %w", err)
		}
	}
	if last := lastTried(attempts); last.Verdict == history.RolledBack {
		to.gauge(metricRolledBack, 1, last.To.Version, string(last.Reason))
	} else {
		to.gauge(metricRolledBack, 0, "", "")
	}
	return nil
}

// lastTried returns the newest attempt whose trial has ended, or the zero value. A download that begins, or is given up, does not
// undo a rollback.
func lastTried(newestFirst []history.Attempt) history.Attempt {
	i := slices.IndexFunc(newestFirst, func(a history.Attempt) bool {
		return a.Verdict == history.Confirmed || a.Verdict == history.RolledBack
	})
	if i < 0 {
		return history.Attempt{}
	}
	return newestFirst[i]
}

func (o Options) certificates(_ context.Context, to *samples) error {
	all, err := pki.Expiries(o.TLSDir)
	if len(all) == 0 && err == nil {
		return fmt.Errorf("%s has no certificates", o.TLSDir)
	}
	for _, c := range all {
		kind := "leaf"
		if c.CA {
			kind = "ca"
		}
		to.gauge(metricExpiry, float64(c.NotAfter.Unix()), c.Name, kind)
		to.gauge(metricLifetime, c.NotAfter.Sub(c.NotBefore).Seconds(), c.Name, kind)
	}
	return err
}

// backup gives an agent with nothing to back up no value, so that it raises no alert.
func (o Options) backup(_ context.Context, to *samples) error {
	machine := schedule.Machine{Root: o.Root, Server: o.Server} // without cairn.backup, which may change while this process runs
	switch st := machine.Status(time.Now()); {
	case st == nil:
	case st.Last == nil:
		to.gauge(metricBackupAge, math.Inf(1))
	default:
		to.gauge(metricBackupAge, float64(st.Last.AgeS))
	}
	return nil
}

func (o Options) disks(_ context.Context, to *samples) error {
	for process, bytes := range cgroup.Written(filepath.Join(o.Root, "sys")) {
		to.counter(metricWritten, float64(bytes), process)
	}
	all, err := wear.Disks(o.Root)
	for _, d := range all {
		to.gauge(metricSize, float64(d.Size), d.Name)
		to.counter(metricDeviceWritten, float64(d.Written), d.Name)
		to.gauge(metricWearKnown, flag(d.Wear != nil), d.Name)
		if d.Wear != nil {
			to.gauge(metricWear, float64(d.Wear.UsedPercent)/100, d.Name)
			to.gauge(metricReserveLow, flag(d.Wear.ReserveLow), d.Name)
		}
	}
	return err
}
