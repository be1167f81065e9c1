package lane

import (
	"fmt"
	"strings"
	"testing"
)

func TestJudgeFindings(t *testing.T) {
	finding := func(name, status string) string {
		return fmt.Sprintf(`{"statements": [{"vulnerability": {"name": %q, "description": "A flaw"}, "status": %q}]}`, name, status)
	}
	for _, tt := range []struct {
		name, document, report, err string
	}{
		{"nothing found", `{}`, "", ""},
		{"not called", finding("GO-1", "not_affected"), "no program calls that code", ""},
		{"harmless", finding("GO-2025-3521", "affected"), "gitRepo volumes cannot be used", ""},
		{"called", finding("GO-1", "affected"), "GO-1 A flaw\n    AFFECTED", "affected by GO-1"},
		{"unknown status", finding("GO-1", "under_investigation"), "AFFECTED", "affected by GO-1"},
		{"no report", "", "", "read govulncheck's report"},
	} {
		var report strings.Builder
		err := judgeFindings(tt.document, &report)
		if (err == nil) != (tt.err == "") || !strings.Contains(fmt.Sprint(err), tt.err) {
			t.Errorf("%s: error %v; want %q", tt.name, err, tt.err)
		}
		if !strings.Contains(report.String(), tt.report) {
			t.Errorf("%s: reported %q; want %q", tt.name, &report, tt.report)
		}
	}
}
