package fleet

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenMessages(t *testing.T) {
	for sample, v := range map[string]any{
		"fleet/1.0/hello.json": new(Hello), "fleet/1.0/standing.json": new(Standing), "fleet/1.0/report.json": new(Report),
		"fleet/1.0/summaries.json": new(SummaryList), "fleet/1.0/applicants.json": new(ApplicantList),
		"fleet/1.0/approval.json": new(Approval), "fleet/1.0/tokens.json": new(TokenList),
		"fleet/1.3/hello.json": new(Hello), "fleet/1.3/report.json": new(Report), "fleet/1.3/status.json": new(SiteStatus),
		"fleet/1.4/standing.json": new(Standing), "fleet/1.4/status.json": new(SiteStatus), "fleet/1.4/rollout.json": new(Rollout),
		"fleet/1.5/standing.json": new(Standing), "fleet/1.5/report.json": new(Report),
	} {
		frozen.Decode(t, sample, v)
		frozen.Same(t, sample, v)
	}
}
