package lane

import (
	"fmt"
	"regexp"
	"strings"
)

// reported matches the first line of what a test logs.
var reported = regexp.MustCompile(`^\s+\w+\.go:\d+: `)

// failLines is how many messages of a failed test the summary repeats.
const failLines = 5

// failReason returns the last messages of a test, each shortened to one line, and its first data race. The summary repeats them,
// because CI may keep only the end of a log.
func failReason(output string) string {
	all := messages(output)
	var reason strings.Builder
	for _, lines := range all[max(0, len(all)-failLines):] {
		fmt.Fprintf(&reason, "    %s\n", shorten(strings.Join(lines, " | ")))
	}
	return reason.String() + raceReason(output)
}

// continued is how package testing indents the lines of a message after the first.
const continued = "        "

// messages returns the lines of each message that a test logged, without their indentation.
func messages(output string) (all [][]string) {
	inMessage := false
	for line := range strings.Lines(output) {
		switch text := strings.TrimSpace(line); {
		case reported.MatchString(line):
			all, inMessage = append(all, []string{text}), true
		case inMessage && strings.HasPrefix(line, continued):
			all[len(all)-1] = append(all[len(all)-1], text)
		default:
			inMessage = false
		}
	}
	return all
}

// raceFrames is how many calls of each stack of a data race the summary repeats.
const raceFrames = 6

// raceReason returns the tops of the stacks in the race detector's first report, or "" if there is none. A race may take hundreds of
// runs to come again. The format is that of go.dev/doc/articles/race_detector: a heading, then two lines for each call.
func raceReason(output string) string {
	_, report, found := strings.Cut(output, "WARNING: DATA RACE\n")
	if !found {
		return ""
	}
	report, _, _ = strings.Cut(report, "\n==================")
	var reason strings.Builder
	for stack := range strings.SplitSeq(report, "\n\n") {
		lines := strings.Split(stack, "\n")
		fmt.Fprintf(&reason, "    %s\n", lines[0])
		for i := 2; i < len(lines) && i <= 2*raceFrames; i += 2 {
			place, _, _ := strings.Cut(strings.TrimSpace(lines[i]), " +0x")
			fmt.Fprintf(&reason, "      %s\n", strings.TrimPrefix(place, module))
		}
	}
	return reason.String()
}

// shorten leaves out the middle of a long message. The start says what failed, and the end says why.
func shorten(message string) string {
	const head, tail = 100, 195
	text := []rune(message)
	if len(text) <= head+tail {
		return message
	}
	return string(text[:head]) + " … " + string(text[len(text)-tail:])
}

// skipReason is what the test said last before it skipped.
func skipReason(output string) string {
	reason := "no reason given"
	for line := range strings.Lines(output) {
		if !strings.HasPrefix(strings.TrimSpace(line), "---") && !strings.HasPrefix(line, "===") {
			reason = strings.TrimSpace(line)
		}
	}
	return reason
}

// voidReason returns the cause that the test gave to Void, or "" if it gave none.
func voidReason(output string) string {
	_, rest, _ := strings.Cut(output, noResult)
	cause, _, _ := strings.Cut(rest, "\n")
	return cause
}
