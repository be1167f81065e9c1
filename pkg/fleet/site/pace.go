package site

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// dailyBytes is what the pings leave of half a megabyte a day, with room for a few new links. packetBytes is what TCP, TLS and
	// HTTP/2 add to a report.
	dailyBytes  = 100_000
	packetBytes = 250
	// credit is how far reports may run ahead of dailyBytes.
	credit = 8 * time.Hour
	// wordingAge is how long a text may lag. Many have an age, a count or a size in them.
	wordingAge = time.Hour
)

// pacer decides which reports are worth sending. The zero value admits the first one.
//
//	what differs from the last one sent                          it is sent
//	a machine's readiness or version, the codes of its errors    at once
//	the site's agents or CAs, its answer to an order             at once
//	other facts of a machine, warnings, objects                  at once, unless dailyBytes are used up
//	only texts and times of problems                             the same, but at most once in wordingAge
type pacer struct {
	last digests
	sent time.Time
	paid time.Time // until then dailyBytes pay for what was sent
}

// digests tell the rows of the pacer's table apart.
type digests struct{ urgent, facts, wording [sha256.Size]byte }

// admit reports whether r is to be sent now, and then counts it as sent.
func (p *pacer) admit(r fleet.Report, now time.Time) bool {
	next, size := digest(r)
	affordable := p.paid.Sub(now) < credit
	switch {
	case next.urgent != p.last.urgent:
	case next.facts != p.last.facts && affordable:
	case next.wording != p.last.wording && affordable && now.Sub(p.sent) >= wordingAge:
	default:
		return false
	}
	p.last, p.sent = next, now
	// The debt is bounded, so that a bad night does not hold back the warnings of a week.
	debt := max(p.paid.Sub(now), 0) + 24*time.Hour/dailyBytes*time.Duration(size+packetBytes)
	p.paid = now.Add(min(debt, 2*credit))
	return true
}

// digest also returns the size of r in bytes.
func digest(r fleet.Report) (d digests, size int) {
	machines, _ := json.Marshal(r.Machines) // fit has made sure that it can be written
	whole, _ := json.Marshal(r)
	urgent := []string{fmt.Sprint(r.SeesCluster, r.Roster, r.Answers)}
	facts := []string{string(machines), fmt.Sprint(r.MoreMachines)}
	for _, m := range r.Machines {
		urgent = append(urgent, fmt.Sprintln(m.Name, m.Ready, m.Version))
	}
	for _, p := range r.Problems {
		facts = append(facts, fmt.Sprintln(p.Machine, p.Code, p.Severity, p.Object))
		if p.Severity == problem.Error {
			urgent = append(urgent, fmt.Sprintln(p.Machine, p.Code))
		}
	}
	return digests{sumOfSet(urgent), sumOfSet(facts), sha256.Sum256(whole)}, len(whole)
}

func sumOfSet(lines []string) [sha256.Size]byte {
	slices.Sort(lines)
	return sha256.Sum256(fmt.Append(nil, slices.Compact(lines)))
}
