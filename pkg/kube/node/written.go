package node

import (
	"k8s.io/component-base/metrics"

	"github.com/cairn-os/cairn/pkg/linux/cgroup"
)

// writtenMetric adds to the kubelet's metrics what wears the machine's flash.
type writtenMetric struct {
	metrics.BaseStableCollector
	desc *metrics.Desc
}

func newWrittenMetric() *writtenMetric {
	return &writtenMetric{desc: metrics.NewDesc("cairn_disk_written_bytes_total",
		"Bytes written to the machine's disks since it started.", []string{"process"}, nil, metrics.ALPHA, "")}
}

// DescribeWithStability implements metrics.StableCollector.
func (w *writtenMetric) DescribeWithStability(to chan<- *metrics.Desc) { to <- w.desc }

// CollectWithStability implements metrics.StableCollector.
func (w *writtenMetric) CollectWithStability(to chan<- metrics.Metric) {
	for process, bytes := range cgroup.Written("/sys") {
		to <- metrics.NewLazyConstMetric(w.desc, metrics.CounterValue, float64(bytes), process)
	}
}
