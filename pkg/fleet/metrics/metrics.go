// Package metrics serves the sites of a hub as Prometheus metrics. The manual's prometheus.md lists them, and its alerting rules use them.
//
// A healthy site has three series. A site chooses its problems and versions, so their number is bounded, and so are their texts.
package metrics

import (
	"net/http"
	"regexp"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Path is where the hub's API server serves the metrics. It takes labelSelector, and RBAC rules call it the resource "metrics".
const Path = "/apis/" + fleet.HubGroup + "/v1/metrics"

const (
	// mostProblems and mostVersions bound the series of one site.
	mostProblems, mostVersions = 10, 3
	// other stands for a code that this release does not know, and for a text that is no version.
	other = "Other"
)

// siteMetric describes a metric of each site. Its namespace is not "namespace", which the Prometheus operator sets to that of the target.
func siteMetric(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, append([]string{"site", "site_namespace"}, labels...), nil)
}

func rolloutMetric(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, append([]string{"rollout", "rollout_namespace"}, labels...), nil)
}

// The metrics. People's rules and dashboards depend on names and labels, so they are never renamed.
var (
	metricWaiting = prometheus.NewDesc("cairn_hub_waiting_sites", "How many sites wait for their approval.", nil, nil)
	metricStopped = rolloutMetric("cairn_rollout_stopped", "1 if the rollout has stopped and waits for a person, 0 if not.")
	metricTurns   = rolloutMetric("cairn_rollout_sites", "How many sites of the rollout are in a state.", "state")
	metricOnline  = siteMetric("cairn_site_online", "1 if the site is connected to the hub and has reported, 0 if not.")
	metricProblem = siteMetric("cairn_site_problem", "1 for each code among the problems of a site that is online.", "code", "severity")
	metricVersion = siteMetric("cairn_site_version_info", "A release that machines of the site run; always 1.", "version")
	metricBackup  = siteMetric("cairn_site_last_backup_seconds", "When the last backup left a server of the site, in seconds since 1970; 0 if none has.")
)

var versionForm = regexp.MustCompile(`^v?[0-9][0-9A-Za-z.+-]{0,39}$`)

var knownCodes = sync.OnceValue(func() map[problem.Code]bool {
	known := map[problem.Code]bool{}
	for _, k := range problem.Kinds() {
		known[k.Code] = true
	}
	return known
})

// Fleet is the state of a hub at one moment. It is an http.Handler that answers a scrape.
type Fleet struct {
	Sites    []fleet.Site // their summaries are enough
	Rollouts []fleet.Rollout
	Waiting  int
}

func (f Fleet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(f)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// Describe describes nothing, so that the registry takes whatever Collect finds.
func (Fleet) Describe(chan<- *prometheus.Desc) {}

// Collect sends the metrics. A Site that is only planned has none, nor has one that the hub ignores.
func (f Fleet) Collect(to chan<- prometheus.Metric) {
	to <- prometheus.MustNewConstMetric(metricWaiting, prometheus.GaugeValue, float64(f.Waiting))
	for _, r := range f.Rollouts {
		collectRollout(to, r)
	}
	for _, s := range f.Sites {
		if !overview.Planned(s) && !overview.Ignored(s) {
			collectSite(to, s)
		}
	}
}

func collectRollout(to chan<- prometheus.Metric, r fleet.Rollout) {
	stopped, total := 0.0, r.Status.Total()
	if r.Status.Phase == fleet.RolloutStopped {
		stopped = 1
	}
	to <- prometheus.MustNewConstMetric(metricStopped, prometheus.GaugeValue, stopped, r.Metadata.Name, r.Metadata.Namespace)
	for _, state := range fleet.TurnStates() {
		to <- prometheus.MustNewConstMetric(metricTurns, prometheus.GaugeValue, float64(total[state]), r.Metadata.Name, r.Metadata.Namespace, state.Text())
	}
}

func collectSite(to chan<- prometheus.Metric, s fleet.Site) {
	gauge := func(metric *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(metric, prometheus.GaugeValue, value, append([]string{s.Metadata.Name, s.Metadata.Namespace}, labels...)...)
	}
	gauge(metricBackup, float64(max(s.Status.LastBackup.Unix(), 0)))
	for _, v := range versions(s) {
		gauge(metricVersion, 1, v)
	}
	if !overview.Online(s) {
		gauge(metricOnline, 0)
		return
	}
	gauge(metricOnline, 1)
	for _, p := range problems(s) {
		gauge(metricProblem, 1, string(p.Code), string(p.Severity))
	}
}

func versions(s fleet.Site) (all []string) {
	for _, v := range overview.Versions(s) {
		if !versionForm.MatchString(v) {
			v = other
		}
		if len(all) < mostVersions && !slices.Contains(all, v) {
			all = append(all, v)
		}
	}
	return all
}

// problems returns the first codes of a site, each once. A report has its errors first.
func problems(s fleet.Site) (all []problem.Problem) {
	for _, reported := range s.Status.Problems {
		p := problem.Problem{Code: other, Severity: problem.Warning}
		if knownCodes()[reported.Code] {
			p.Code = reported.Code
		}
		if reported.Severity == problem.Error {
			p.Severity = problem.Error
		}
		if len(all) < mostProblems && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all
}
