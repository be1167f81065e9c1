// Package exporter adds the machine's metrics to the kubelet's. So Prometheus gets them by the kubelet's port and login, and no
// further port is open. The manual's prometheus.md lists them, and its alerting rules and dashboard use them.
//
// Nothing is collected between scrapes. A scrape runs all collectors at the same time. cairn_collector_success says which of them
// failed or took too long, so that a missing series never passes for good news.
package exporter

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

const (
	// askLimit is how long a collector waits for another process.
	askLimit = 7 * time.Second
	// scrapeLimit is how long a scrape waits for a collector, which may hang in the kernel. Prometheus waits 10 s by default.
	scrapeLimit = askLimit + time.Second
)

// Options say where the machine's parts are.
type Options struct {
	Root   string // of the file system: "/"
	Server bool   // the machine is a server, not an agent
	TLSDir string // of its certificates
	// Status returns the machine's status with its problems.
	Status func(context.Context) (status.Status, error)
	Cairnd string // path of its socket
	Store  string // path of the admin socket; empty on a machine without a store of the cluster's own
	DNS    string // host:port of the metrics of the process dns
	Log    *slog.Logger
}

// collector reads one part of the machine. What it has added before an error is served, too.
type collector func(ctx context.Context, to *samples) error

// Exporter is a prometheus.Collector.
type Exporter struct {
	opt        Options
	collectors map[string]collector
	// running lets scrapes share a collector's run. So many scrapes cost no more than one, and a collector that hangs
	// holds only one thread.
	running singleflight.Group
}

// New returns an Exporter, which does nothing until it is scraped.
func New(o Options) *Exporter {
	e := &Exporter{opt: o, collectors: map[string]collector{
		"release": o.release, "summary": o.problems, "cairnd": o.cairnd, "certificates": o.certificates, "backup": o.backup, "disks": o.disks,
	}}
	if o.Store != "" {
		e.collectors["store"] = o.store
	}
	return e
}

// Describe describes nothing, so that the registry takes whatever Collect finds.
func (*Exporter) Describe(chan<- *prometheus.Desc) {}

// Collect runs the collectors, and returns within scrapeLimit.
func (e *Exporter) Collect(to chan<- prometheus.Metric) {
	to <- prometheus.MustNewConstMetric(metricTime, prometheus.GaugeValue, float64(time.Now().UnixMilli())/1000)
	send := func(name string, collect collector) error {
		found, err := e.run(name, collect)
		for _, m := range found {
			to <- m
		}
		return err
	}
	var all sync.WaitGroup
	for name, collect := range e.collectors {
		all.Go(func() {
			err := send(name, collect)
			if err != nil {
				e.opt.Log.Warn("metrics not collected", "collector", name, "error", err)
			}
			to <- prometheus.MustNewConstMetric(metricSuccess, prometheus.GaugeValue, flag(err == nil), name)
		})
	}
	_ = send("dns", e.opt.dns) // the add-on may be disabled; if its process fails, the verdict says so
	all.Wait()
}

// errHangs says that a collector has not ended within scrapeLimit.
var errHangs = errors.New("no answer within " + scrapeLimit.String())

// run returns what a collector finds.
func (e *Exporter) run(name string, collect collector) ([]prometheus.Metric, error) {
	done := e.running.DoChan(name, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.Background(), askLimit)
		defer cancel()
		var found samples
		err := collect(ctx, &found)
		return found.all, errors.Join(err, found.err)
	})
	select {
	case result := <-done:
		return result.Val.([]prometheus.Metric), result.Err
	case <-time.After(scrapeLimit):
		return nil, errHangs
	}
}

// samples is what a collector has found.
type samples struct {
	all []prometheus.Metric
	err error // of samples that were refused
}

func (s *samples) gauge(metric *prometheus.Desc, value float64, labels ...string) {
	s.add(prometheus.NewConstMetric(metric, prometheus.GaugeValue, value, labels...))
}

func (s *samples) counter(metric *prometheus.Desc, value float64, labels ...string) {
	s.add(prometheus.NewConstMetric(metric, prometheus.CounterValue, value, labels...))
}

func (s *samples) add(m prometheus.Metric, err error) {
	if err != nil {
		s.err = errors.Join(s.err, err)
		return
	}
	s.all = append(s.all, m)
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
