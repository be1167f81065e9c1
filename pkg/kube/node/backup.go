package node

import (
	"math"
	"time"

	"k8s.io/component-base/metrics"

	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// backupMetric adds the age of the machine's last backup to the kubelet's metrics.
type backupMetric struct {
	metrics.BaseStableCollector
	desc    *metrics.Desc
	machine schedule.Machine // without cairn.backup, which may change while this process runs
}

func newBackupMetric(role membership.Role) *backupMetric {
	return &backupMetric{
		machine: schedule.Machine{Root: "/", Server: role == membership.Server},
		desc: metrics.NewDesc("cairn_backup_age_seconds",
			"Age of the last backup that left the machine; +Inf if none has.", nil, nil, metrics.ALPHA, ""),
	}
}

// DescribeWithStability implements metrics.StableCollector.
func (b *backupMetric) DescribeWithStability(to chan<- *metrics.Desc) { to <- b.desc }

// CollectWithStability implements metrics.StableCollector. An agent with nothing to back up has no value, so it raises no alert.
func (b *backupMetric) CollectWithStability(to chan<- metrics.Metric) {
	st := b.machine.Status(time.Now())
	if st == nil {
		return
	}
	age := math.Inf(1)
	if st.Last != nil {
		age = float64(st.Last.AgeS)
	}
	to <- metrics.NewLazyConstMetric(b.desc, metrics.GaugeValue, age)
}
