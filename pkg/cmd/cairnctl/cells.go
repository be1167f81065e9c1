package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// span formats a duration in its two largest units.
func span(d time.Duration) string {
	if d < 0 {
		return "-" + span(-d)
	}
	for _, u := range []struct {
		size time.Duration
		name string
		next time.Duration
		sub  string
	}{{24 * time.Hour, "d", time.Hour, "h"}, {time.Hour, "h", time.Minute, "m"}, {time.Minute, "m", time.Second, "s"}} {
		if d >= u.size {
			text := fmt.Sprintf("%d%s", d/u.size, u.name)
			if rest := d % u.size / u.next; rest > 0 {
				text += fmt.Sprintf("%d%s", rest, u.sub)
			}
			return text
		}
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

func dash(ok bool, s string) string {
	if !ok {
		return "-"
	}
	return s
}

// after puts a separator before a text that is not empty.
func after(separator, text string) string {
	if text == "" {
		return ""
	}
	return separator + text
}

func yes(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func sizeText(n int64) string {
	if n < 1<<30 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

func expiryText(expires time.Time) string {
	switch left := time.Until(expires); {
	case expires.IsZero():
		return "never"
	case left < 0:
		return "has expired"
	default:
		return "in " + span(left)
	}
}

// ageText says how long ago t was. A time from a clock that is ahead counts as now.
func ageText(t, now time.Time) string { return dash(!t.IsZero(), span(max(now.Sub(t), 0))) }

// moment returns t in now's time zone, with its age.
func moment(t, now time.Time) string {
	return dash(!t.IsZero(), t.In(now.Location()).Format("2006-01-02 15:04 MST")+" ("+ageText(t, now)+" ago)")
}

func labelsText(labels map[string]string) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, key+"="+labels[key])
	}
	return dash(len(pairs) > 0, strings.Join(pairs, ","))
}

// cell bounds a text that somebody else has chosen, so that it cannot widen a column for all rows.
func cell(text string) string { return dash(text != "", shorten(text, 40)) }

// shorten returns at most width characters of text.
func shorten(text string, width int) string {
	const cut = "..."
	if chars := []rune(text); len(chars) > width {
		return string(chars[:max(width-len(cut), 0)]) + cut
	}
	return text
}

// fitted joins as many items as fit into width, and ends with dots if there are more.
func fitted(items []string, width int) string {
	const more = ", ..."
	text := ""
	for i, item := range items {
		longer, room := text+", "+item, width
		if i < len(items)-1 {
			room -= len(more)
		}
		switch {
		case i == 0:
			text = shorten(item, room)
		case len(longer) > room:
			return text + more
		default:
			text = longer
		}
	}
	return text
}

// counted returns the number of items, and as many of them as fit into width.
func counted(items []string, width int) string {
	if len(items) == 0 {
		return ""
	}
	count := fmt.Sprintf("%d: ", len(items))
	return count + fitted(items, width-len(count))
}
