package usertext

import (
	"errors"
	"strings"
	"time"
)

var errDuration = errors.New("not a duration such as 90s, 10m, 12h or 30d")

// ParseDuration reads a duration as Go writes it, which may begin with a number of days of 24 hours: 30d, 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	days, rest, hasDays := strings.Cut(text, "d")
	if !hasDays {
		days, rest = "0", text
	} else if rest == "" {
		rest = "0"
	}
	const mostDays = 100_000 // the sum cannot overflow unnoticed
	hours, err1 := time.ParseDuration(days + "h")
	d, err2 := time.ParseDuration(rest)
	signed := hasDays && strings.ContainsAny(rest, "+-")
	if err1 != nil || err2 != nil || signed || strings.Trim(days, "0123456789.") != "" || hours > mostDays*time.Hour {
		return 0, errDuration
	}
	if d += 24 * hours; hasDays && d < 0 {
		return 0, errDuration
	}
	return d, nil
}
