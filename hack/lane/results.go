package lane

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// event is a line of go test -json; see go doc test2json.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64 // seconds
}

// results gathers the outcome of every test over all commands of a run. Several commands may be read at once.
type results struct {
	mu      sync.Mutex        // guards the maps, and keeps the output of one event together
	outcome map[string]string // test to pass, fail or skip
	reason  map[string]string // why a test was skipped, or failed
	seconds map[string]float64
}

// module is the start of the import path of every package.
const module = "github.com/cairn-os/cairn/"

// slowest is how many tests the summary lists by their time.
const slowest = 10

// verdictOrder says which outcome stays when a test ran in several lanes: a
// test that one lane skips and another runs was run.
var verdictOrder = []string{"", "skip", "pass", "fail"}

// logged matches lines of log/slog and of klog.
var logged = regexp.MustCompile(`^(time=|[IWEF]\d{4} |\{"level":)`)

// read takes the events of one go test from in. It prints the output of
// tests that fail, and a line for each package and each test of 5 s or more.
func (r *results) read(in io.Reader, out io.Writer, update func(string)) error {
	pending := map[string]*bytes.Buffer{}
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		if len(line) > 0 {
			var e event
			if json.Unmarshal(line, &e) != nil {
				fmt.Fprintf(out, "%s", line) // go's own complaints are plain text
			} else {
				r.take(e, pending, out, update)
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read the output of go test: %w", err)
		}
	}
}

// init makes the maps, unless they exist. The caller holds r.mu.
func (r *results) init() {
	if r.outcome == nil {
		r.outcome, r.reason, r.seconds = map[string]string{}, map[string]string{}, map[string]float64{}
	}
}

// skip has the summary list something that did not run, with the reason.
func (r *results) skip(name, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.init()
	r.outcome[name], r.reason[name] = "skip", reason
}

func (r *results) take(e event, pending map[string]*bytes.Buffer, out io.Writer, update func(string)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.init()
	name := strings.TrimPrefix(e.Package, module) + " " + e.Test
	switch e.Action {
	case "run":
		update(name)
		delete(pending, name)
	case "output":
		b, begun := pending[name]
		if begun && b == nil {
			return // what is said after the verdict
		}
		if b == nil {
			b = &bytes.Buffer{}
			pending[name] = b
		}
		b.WriteString(e.Output)
	case "build-output":
		fmt.Fprint(out, e.Output)
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.interrupted(name, pending, out)
		}
		r.end(name, e, pending[name], out)
		pending[name] = nil
	}
}

// interrupted takes the tests of a package that its process left without a
// verdict as failed: it panicked or was ended in them, and what it said last is
// part of their output.
func (r *results) interrupted(pkg string, pending map[string]*bytes.Buffer, out io.Writer) {
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		if name == pkg || !strings.HasPrefix(name, pkg) || pending[name] == nil {
			continue
		}
		fmt.Fprintf(out, "%sFAIL %s: its process ended in it\n", pending[name].Bytes(), name)
		r.outcome[name], r.reason[name] = "fail", failReason(pending[name])
		delete(pending, name)
	}
}

func (r *results) end(name string, e event, output *bytes.Buffer, out io.Writer) {
	if e.Action == "fail" && output != nil {
		fmt.Fprintf(out, "%s", output.Bytes())
	}
	if e.Test == "" {
		if e.Action != "skip" { // a package without tests
			fmt.Fprintf(out, "%-4s %s%s\n", map[string]string{"pass": "ok", "fail": "FAIL"}[e.Action], name, duration(e.Elapsed))
		}
		return
	}
	if e.Elapsed >= 5 && e.Action == "pass" {
		fmt.Fprintf(out, "     %s%s\n", name, duration(e.Elapsed))
		for line := range strings.Lines(output.String()) {
			if said := strings.TrimSpace(line); !strings.HasPrefix(said, "===") && !strings.HasPrefix(said, "---") && !logged.MatchString(said) {
				fmt.Fprintf(out, "     %s", line) // figures that the test logged, not the log of what it tests
			}
		}
	}
	if !strings.Contains(e.Test, "/") { // a test's time includes its subtests'
		r.seconds[name] = max(r.seconds[name], e.Elapsed)
	}
	if slices.Index(verdictOrder, e.Action) > slices.Index(verdictOrder, r.outcome[name]) {
		r.outcome[name] = e.Action
	}
	switch {
	case e.Action == "fail":
		r.reason[name] = failReason(output)
	case e.Action == "skip" && r.outcome[name] == "skip":
		r.reason[name] = skipReason(output)
	}
}

// reported matches the first line of what a test logs.
var reported = regexp.MustCompile(`^\s+\w+\.go:\d+: `)

// failLines is how many messages of a failed test the summary repeats.
const failLines = 5

// failReason returns the last messages of a test, each shortened to one line, and its first data race. The summary repeats them,
// because CI may keep only the end of a log.
func failReason(output *bytes.Buffer) string {
	if output == nil {
		return ""
	}
	all := messages(output.String())
	var reason strings.Builder
	for _, lines := range all[max(0, len(all)-failLines):] {
		fmt.Fprintf(&reason, "    %s\n", shorten(strings.Join(lines, " | ")))
	}
	return reason.String() + raceReason(output.String())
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

func duration(seconds float64) string {
	return " " + (time.Duration(seconds*1000) * time.Millisecond).Round(100*time.Millisecond).String()
}

// skipReason is what the test said last before it skipped.
func skipReason(output *bytes.Buffer) string {
	reason := "no reason given"
	if output == nil {
		return reason
	}
	for line := range strings.Lines(output.String()) {
		if !strings.HasPrefix(strings.TrimSpace(line), "---") && !strings.HasPrefix(line, "===") {
			reason = strings.TrimSpace(line)
		}
	}
	return reason
}

// print writes the skipped tests with their reasons, the slowest tests, the failed tests and the closing line.
func (r *results) print(out io.Writer) {
	count := map[string]int{}
	for _, name := range slices.Sorted(maps.Keys(r.outcome)) {
		count[r.outcome[name]]++
		if r.outcome[name] == "skip" {
			fmt.Fprintf(out, "skipped %s: %s\n", name, r.reason[name])
		}
	}
	names := slices.SortedFunc(maps.Keys(r.seconds), func(a, b string) int { return cmp.Compare(r.seconds[b], r.seconds[a]) })
	for _, name := range names[:min(slowest, len(names))] {
		if r.seconds[name] >= 1 {
			fmt.Fprintf(out, "slowest%s  %s\n", duration(r.seconds[name]), name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.outcome)) {
		if r.outcome[name] == "fail" {
			fmt.Fprintf(out, "failed %s\n%s", name, r.reason[name])
		}
	}
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", count["pass"], count["fail"], count["skip"])
}
