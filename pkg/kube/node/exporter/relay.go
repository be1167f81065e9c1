package exporter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// dnsLimit is how long a scrape waits for the process dns.
const dnsLimit = 2 * time.Second

func (o Options) dns(ctx context.Context, to *samples) error {
	ctx, cancel := context.WithTimeout(ctx, dnsLimit)
	defer cancel()
	return relay(ctx, to, "tcp", o.DNS, "coredns_")
}

func (o Options) store(ctx context.Context, to *samples) error {
	return relay(ctx, to, "unix", o.Store, "cairn_store_")
}

// relay adds the series of another process whose names have a prefix. The kubelet has the others, such as go_*, of its own.
func relay(ctx context.Context, to *samples, network, address, prefix string) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/metrics", nil)
	if err != nil {
		return err
	}
	response, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}).RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", address, response.Status)
	}
	families := expfmt.NewDecoder(response.Body, expfmt.ResponseFormat(response.Header))
	var all []prometheus.Metric // the decoder returns half a series before an error, which would fail the kubelet's whole answer
	for {
		family := &dto.MetricFamily{}
		switch err := families.Decode(family); {
		case errors.Is(err, io.EOF):
			to.all = append(to.all, all...)
			return nil
		case err != nil:
			return fmt.Errorf("read the metrics of %s: %w", address, err)
		case !strings.HasPrefix(family.GetName(), prefix):
			continue
		}
		description := metric(family.GetName(), family.GetHelp())
		for _, m := range family.Metric {
			all = append(all, relayedMetric{description, m})
		}
	}
}

// relayedMetric is a series of another process.
type relayedMetric struct {
	description *prometheus.Desc
	series      *dto.Metric
}

func (m relayedMetric) Desc() *prometheus.Desc { return m.description }

func (m relayedMetric) Write(out *dto.Metric) error {
	out.Label, out.Counter, out.Gauge, out.Histogram = m.series.Label, m.series.Counter, m.series.Gauge, m.series.Histogram
	return nil
}
