package lane

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// verdict is how a test ended, in the words of go test -json.
type verdict string

const (
	passed  verdict = "pass"
	failed  verdict = "fail"
	skipped verdict = "skip"
)

// event is a line of go test -json; see go doc test2json.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64 // seconds
}

// result is the outcome of a test or subtest.
type result struct {
	verdict verdict
	reason  string        // why it was skipped, or failed
	void    string        // the cause that it gave to Void
	took    time.Duration // 0 for a subtest, which counts in its test
}

// results gathers the outcome of every test over all commands of a run.
type results struct {
	out      io.Writer
	tests    map[string]result // by label
	repeated []string          // a line for each test that started once more
}

func newResults(out io.Writer) *results { return &results{out: out, tests: map[string]result{}} }

// module is the start of the import path of every package.
const module = "github.com/cairn-os/cairn/"

// slowest is how many tests the summary lists by their time.
const slowest = 10

// label names a test in the summary, or a package if test is empty. Only a test for ARM can run twice, so only it has its lane.
func label(lane Lane, pkg, test string) string {
	name := strings.TrimPrefix(strings.TrimPrefix(pkg, module), "./") + " " + test
	if lane == ARM64 || lane == ARMv7 {
		return string(lane) + " " + name
	}
	return name
}

// logged matches lines of log/slog and of klog.
var logged = regexp.MustCompile(`^(time=|[IWEF]\d{4} |\{"level":)`)

// read takes the events of one go test from in. It prints the output of
// tests that fail, and a line for each package and each test of 5 s or more.
func (r *results) read(in io.Reader, lane Lane, update func(string)) error {
	running := map[string]*strings.Builder{} // the output so far, by label
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil {
			fmt.Fprintf(r.out, "%s", line) // go's own complaints are plain text
		} else {
			r.take(label(lane, e.Package, e.Test), e, running, update)
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read the output of go test: %w", err)
		}
	}
}

func (r *results) take(name string, e event, running map[string]*strings.Builder, update func(string)) {
	switch e.Action {
	case "start", "run":
		running[name] = &strings.Builder{}
		fallthrough
	case "cont":
		update(name)
	case "output":
		if output := running[name]; output != nil { // else it is said after the verdict
			output.WriteString(e.Output)
		}
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case string(passed), string(failed), string(skipped):
		output := cmp.Or(running[name], &strings.Builder{}).String()
		delete(running, name)
		if e.Test == "" {
			r.endPackage(name, e, output, running)
		} else {
			r.endTest(name, e, output)
		}
	}
}

// endPackage takes the tests that the package's process left without a verdict as failed: it panicked or was ended in them.
// A package that failed outside of its tests, such as one that does not compile, counts as one failed test.
func (r *results) endPackage(pkg string, e event, output string, running map[string]*strings.Builder) {
	for _, name := range slices.Sorted(maps.Keys(running)) {
		if strings.HasPrefix(name, pkg) {
			fmt.Fprintf(r.out, "%sFAIL %s: its process ended in it\n", running[name], name)
			r.tests[name] = result{verdict: failed, reason: failReason(running[name].String())}
			delete(running, name)
		}
	}
	switch verdict(e.Action) {
	case passed:
		fmt.Fprintf(r.out, "ok   %s %s\n", pkg, elapsed(e))
	case failed:
		fmt.Fprintf(r.out, "%sFAIL %s %s\n", output, pkg, elapsed(e))
		if !slices.ContainsFunc(r.with(failed), func(name string) bool { return strings.HasPrefix(name, pkg) }) {
			r.tests[pkg] = result{verdict: failed}
		}
	}
}

func (r *results) endTest(name string, e event, output string) {
	result := result{verdict: verdict(e.Action), void: voidReason(output)}
	if !strings.Contains(e.Test, "/") {
		result.took = elapsed(e)
	}
	switch result.verdict {
	case failed:
		fmt.Fprint(r.out, output)
		result.reason = failReason(output)
	case skipped:
		if result.reason = skipReason(output); strings.Contains(result.reason, notChosen) {
			return
		}
	case passed:
		if e.Elapsed >= 5 {
			r.printFigures(name, e, output)
		}
	}
	r.tests[name] = result
}

// printFigures prints what a test logged, but not the log of what it tests.
func (r *results) printFigures(name string, e event, output string) {
	fmt.Fprintf(r.out, "     %s %s\n", name, elapsed(e))
	for line := range strings.Lines(output) {
		said := strings.TrimSpace(line)
		if ofGoTest := strings.HasPrefix(said, "===") || strings.HasPrefix(said, "---"); !ofGoTest && !logged.MatchString(said) {
			fmt.Fprintf(r.out, "     %s", line)
		}
	}
}

func elapsed(e event) time.Duration {
	return time.Duration(e.Elapsed * float64(time.Second)).Round(100 * time.Millisecond)
}

// failCommand counts a command that runs no tests, such as the linter, as a failed test.
func (r *results) failCommand(name, output string) {
	fmt.Fprint(r.out, output)
	r.tests[name] = result{verdict: failed, reason: "    " + shorten(strings.ReplaceAll(strings.TrimSpace(output), "\n", " | ")) + "\n"}
}

// forgetVoid drops the results of those tests that failed after they or a subtest called Void, and returns these tests.
func (r *results) forgetVoid(tests []Test) (spoiled []Test) {
	for _, t := range tests {
		test, cause := label(t.Lane, t.Package, t.Name), ""
		isOwn := func(name string, _ result) bool { return name == test || strings.HasPrefix(name, test+"/") }
		for name, result := range r.tests {
			if isOwn(name, result) {
				cause = cmp.Or(cause, result.void)
			}
		}
		if cause == "" || r.tests[test].verdict != failed {
			continue
		}
		maps.DeleteFunc(r.tests, isOwn)
		r.repeated = append(r.repeated, fmt.Sprintf("repeated %s: %s\n", test, cause))
		fmt.Fprintf(r.out, "%s starts once more: %s\n", test, cause)
		spoiled = append(spoiled, t)
	}
	return spoiled
}

// judge returns an error that names those of tests that failed or never ran. With mustRun, a test that was skipped has failed.
func (r *results) judge(tests []Test, mustRun bool) error {
	var names []string
	for _, t := range tests {
		name := label(t.Lane, t.Package, t.Name)
		switch was, ran := r.tests[name]; {
		case !ran:
			r.tests[name] = result{verdict: failed, reason: "    it did not run\n"}
		case was.verdict == skipped && mustRun:
			r.tests[name] = result{verdict: failed, reason: "    CI is set, so it must not be skipped: " + was.reason + "\n"}
		}
		if r.tests[name].verdict == failed {
			names = append(names, t.Name)
		}
	}
	if len(names) > 0 {
		return fmt.Errorf("%s failed", strings.Join(names, ", "))
	}
	return nil
}

// with returns the labels of the tests with a verdict, sorted.
func (r *results) with(v verdict) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.tests)), func(name string) bool { return r.tests[name].verdict != v })
}

// print writes the skipped and the repeated tests with their reasons, the slowest tests, the failed tests and the closing line.
func (r *results) print() {
	for _, name := range r.with(skipped) {
		fmt.Fprintf(r.out, "skipped %s: %s\n", name, r.tests[name].reason)
	}
	fmt.Fprint(r.out, strings.Join(r.repeated, ""))
	names := slices.SortedFunc(maps.Keys(r.tests), func(a, b string) int { return cmp.Compare(r.tests[b].took, r.tests[a].took) })
	for _, name := range names[:min(slowest, len(names))] {
		if took := r.tests[name].took; took >= time.Second {
			fmt.Fprintf(r.out, "slowest %s  %s\n", took, name)
		}
	}
	for _, name := range r.with(failed) {
		fmt.Fprintf(r.out, "failed %s\n%s", name, r.tests[name].reason)
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", len(r.with(passed)), len(r.with(failed)), len(r.with(skipped)))
}
