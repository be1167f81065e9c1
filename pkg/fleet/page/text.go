package page

import (
	"fmt"
	"html/template"
	"strconv"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/problem"
)

// functions returns those of the template. None returns markup, so the template escapes all that they pass on.
func functions(now time.Time) template.FuncMap {
	meanings := map[problem.Code]string{}
	for _, k := range problem.Kinds() {
		meanings[k.Code] = k.Meaning
	}
	return template.FuncMap{
		"meaning":    func(c problem.Code) string { return meanings[c] },
		"ago":        func(t time.Time) string { return ageText(now.Sub(t)) },
		"backupAge":  func(s siteView) overview.BackupAge { return overview.BackupAgeOf(s.Site, now) },
		"minus":      func(a, b int) int { return a - b },
		"selecting":  func(key, value string) string { return Query{}.With("labels", key+"="+value) },
		"plus":       func(a, b int) int { return a + b },
		"turnStates": fleet.TurnStates,
		"number":     number, "sites": sitesText, "size": sizeText, "state": stateText, "spans": spans,
	}
}

// number groups the digits of a count.
func number(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", number(n/1000), n%1000)
}

func sitesText(n int) string {
	if n == 1 {
		return "1 site"
	}
	return number(n) + " sites"
}

func stateText(s fleet.State) string {
	if s == fleet.NeverSeen {
		return "Never seen"
	}
	return string(s)
}

// ageText counts a time from a clock that is ahead as now.
func ageText(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Minute:
		return "just now"
	case d < time.Hour:
		return fmt.Sprintf("%d min ago", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h ago", d/time.Hour)
	}
	return fmt.Sprintf("%d days ago", d/day)
}

func sizeText(n int64) string {
	if n < 1<<30 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/(1<<30)), ".0") + " GiB"
}

// span is a part of a sentence. Code is set if it stood between backticks.
type span struct {
	Text string
	Code bool
}

func spans(sentence string) (all []span) {
	parts := strings.Split(sentence, "`")
	if len(parts)%2 == 0 { // a backtick has no partner
		return []span{{Text: sentence}}
	}
	for i, part := range parts {
		all = append(all, span{part, i%2 == 1})
	}
	return all
}
