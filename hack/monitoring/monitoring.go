// Package monitoring reads the alerting rules and the dashboard that come with the manual. Its tests run the rules in promtool, and
// TestNativeAlerts runs both files against real machines.
package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"sigs.k8s.io/yaml"
)

// The files, in the manual's directory.
const (
	Page          = "prometheus.md"
	RulesFile     = "prometheus-rules.yaml"
	DashboardFile = "grafana-dashboard.json"
)

// Rule is an alerting rule, or a recording rule.
type Rule struct {
	Alert, Record, Expr, For string
	Labels, Annotations      map[string]string
}

// Rules returns the rules in the manual's directory dir.
func Rules(dir string) ([]Rule, error) {
	text, err := os.ReadFile(filepath.Join(dir, RulesFile))
	if err != nil {
		return nil, err
	}
	var file struct{ Groups []struct{ Rules []Rule } }
	if err := yaml.Unmarshal(text, &file); err != nil {
		return nil, fmt.Errorf("read %s: %w", RulesFile, err)
	}
	var all []Rule
	for _, g := range file.Groups {
		all = append(all, g.Rules...)
	}
	return all, nil
}

// Query is a query of a dashboard's panel. It has the variable $shop.
type Query struct{ Panel, Expr string }

// Queries returns those of the dashboard in the manual's directory dir.
func Queries(dir string) ([]Query, error) {
	text, err := os.ReadFile(filepath.Join(dir, DashboardFile))
	if err != nil {
		return nil, err
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		return nil, fmt.Errorf("read %s: %w", DashboardFile, err)
	}
	var all []Query
	for _, p := range dashboard.Panels {
		for _, t := range p.Targets {
			all = append(all, Query{p.Title, t.Expr})
		}
	}
	return all, nil
}

var metricName = regexp.MustCompile(`[\w:]*cairn_[\w:]*\w`)

// Metrics returns the names of Cairn's metrics in a text, sorted and each once.
func Metrics(text string) []string {
	return slices.Compact(slices.Sorted(slices.Values(metricName.FindAllString(text, -1))))
}
