package runner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

// These functions run command lines for all tests. Each says whether the line must succeed or fail, and any command of the line
// counts, also in a pipe. Only those named shows… repeat a line, and they refuse one that changes something.

// host is where a command line runs: a machine, or somebody's workstation.
type host interface {
	Name() string
	Run(ctx context.Context, line string) (string, error)
}

// patience is how long a command may take on h.
func patience(h host) time.Duration {
	if _, inQEMU := h.(interface{ Emulated() string }); inQEMU {
		return bootLimit
	}
	return 4 * time.Minute
}

// strict makes the shell end at the first command that fails.
const strict = "set -e -o pipefail\n"

// outcome is how a command line ended.
type outcome struct {
	text string // standard output and standard error, trimmed
	code int
}

func (o outcome) String() string { return fmt.Sprintf("%s\nexit %d", o.text, o.code) }

// runOnce runs a line, and returns its standard output. It waits for a machine that does not let it log in yet.
func runOnce(ctx context.Context, h host, line string) (out string, err error) {
	notStarted := func(err error) bool { return errors.Is(err, errNoLogin) }
	err = repeatWhile(ctx, 500*time.Millisecond, notStarted, func(ctx context.Context) (err error) {
		out, err = h.Run(ctx, strict+line)
		return err
	})
	return out, err
}

// outcomeOf runs a line once. The error says that the line did not run to its end.
func outcomeOf(ctx context.Context, h host, line string) (outcome, error) {
	out, err := runOnce(ctx, h, "exec 2>&1\n"+line)
	o := outcome{text: strings.TrimSpace(out)}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		o.code, err = exit.ExitCode(), nil
	}
	if exit, ok := errors.AsType[*ssh.ExitError](err); ok {
		o.code, err = exit.ExitStatus(), nil
	}
	return o, err
}

// expectation returns an error unless an outcome is as wanted.
type expectation func(outcome) error

func success(pattern string) expectation {
	want := regexp.MustCompile(pattern)
	return func(o outcome) error {
		return unless(o.code == 0 && want.MatchString(o.text), "want success and %s, but it ends with:\n%s", want, o)
	}
}

// failure matches the pattern against the output and a last line "exit CODE".
func failure(pattern string) expectation {
	want := regexp.MustCompile(pattern)
	return func(o outcome) error {
		return unless(o.code != 0 && want.MatchString(o.String()), "want a failure and %s, but it ends with:\n%s", want, o)
	}
}

// verdict is for "cairnctl status", whose exit code must agree with the verdict that it prints.
func verdict(pattern string) expectation {
	want := regexp.MustCompile(pattern)
	return func(o outcome) error {
		healthy := o.code == 0 && strings.HasPrefix(o.text, "Healthy")
		unhealthy := o.code == 1 && strings.HasPrefix(o.text, "Unhealthy")
		return unless((healthy || unhealthy) && want.MatchString(o.text), "want %s and the exit code of its verdict, but it ends with:\n%s", want, o)
	}
}

// check runs a line once, and returns its output.
func (want expectation) check(ctx context.Context, h host, line string) (string, error) {
	o, err := outcomeOf(ctx, h, line)
	if err == nil {
		err = want(o)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %s: %w", h.Name(), line, err)
	}
	return o.text, nil
}

// await repeats a query until it ends as wanted, and returns its output.
func (want expectation) await(ctx context.Context, h host, query string) (out string, err error) {
	if change := changeIn(query); change != "" {
		return "", fmt.Errorf("%s must not be repeated, because of %q: wait for what it needs, and then run it once", query, change)
	}
	err = pollSlowly(ctx, "a query has its answer", func(ctx context.Context) (err error) {
		out, err = want.check(ctx, h, query)
		return err
	})
	return out, err
}

var (
	// harmless matches what only looks like a change.
	harmless = regexp.MustCompile(`[^;&|]*--dry-run[^;&|]*|\d?>&\d|\d?> ?/dev/null|` +
		`cairnctl (--(site|node|kubeconfig) \S+ )*(status|version|logs|(cluster|store|upgrade|fleet( rollout)?) status|fleet (waiting|token list)|config (show|generations|diff|check)|token show|\w+ list|(volumes|firmware)( -o json)? ?($|[;|]))`)
	changing = regexp.MustCompile(`cairnctl \S+|\bhelm (install|upgrade|uninstall|push)|\b(rm|mv|cp|touch|mkdir|mount|kill) |> ?[/$]|` +
		`kubectl [^;&|]*\b(apply|create|delete|patch|replace|label|annotate|expose|run|scale|taint|cordon|uncordon|drain) `)
)

// changeIn returns the part of a command line that changes something, or "" if it finds none.
func changeIn(line string) string { return changing.FindString(harmless.ReplaceAllString(line, " ")) }

// does runs a line that must succeed, with documents as its input. It returns the standard output.
func does(t *testing.T, h host, line string, input ...string) string {
	t.Helper()
	out, err := runOnce(within(t, patience(h)), h, withInput(line, input...))
	if err != nil {
		t.Fatalf("%s: %s: %v\n%s", h.Name(), line, err, out)
	}
	return strings.TrimSpace(out)
}

// withInput returns a line whose last command reads YAML documents.
func withInput(line string, documents ...string) string {
	if len(documents) == 0 {
		return line
	}
	return line + " <<'END'\n" + strings.Join(documents, "\n---\n") + "\nEND"
}

// answers runs a line that must succeed, and print a pattern.
func answers(t *testing.T, h host, line, pattern string) string {
	t.Helper()
	out, err := success(pattern).check(within(t, patience(h)), h, line)
	must(t, err)
	return out
}

// fails runs a line that must fail, and print a pattern.
func fails(t *testing.T, h host, line, pattern string) string {
	t.Helper()
	out, err := failure(pattern).check(within(t, patience(h)), h, line)
	must(t, err)
	return out
}

// shows waits until a query succeeds, and prints a pattern.
func shows(t *testing.T, h host, query, pattern string) string {
	t.Helper()
	out, err := success(pattern).await(within(t, patience(h)), h, query)
	must(t, err)
	return out
}

// showsError waits until a query fails, and prints a pattern.
func showsError(t *testing.T, h host, query, pattern string) string {
	t.Helper()
	out, err := failure(pattern).await(within(t, patience(h)), h, query)
	must(t, err)
	return out
}

// showsStatus waits until "cairnctl status --verbose" prints a pattern. It is for facts: showsProblem finds problems.
func showsStatus(t *testing.T, h host, pattern string) string {
	t.Helper()
	out, err := verdict(pattern).await(within(t, patience(h)), h, "cairnctl status --verbose")
	must(t, err)
	return out
}

// showsHealthy waits until the status has no error, and returns its warnings and notices.
func showsHealthy(t *testing.T, h host) problem.List {
	t.Helper()
	return awaitProblems(t, h, "cairnctl", func(all problem.List) error {
		return unless(len(all.Of(problem.Error)) == 0, "want no error, but there are %v", all)
	})
}

// showsProblem waits until the status has a problem with a code, and returns it. The patterns are for what the problem must name, such as
// its object or the command of its remedy.
func showsProblem(t *testing.T, h host, code problem.Code, naming ...string) problem.Problem {
	t.Helper()
	return showsProblemBy(t, h, "cairnctl", code, naming...)
}

// showsProblemBy is showsProblem for a cairnctl with further flags, such as --node.
func showsProblemBy(t *testing.T, h host, cairnctl string, code problem.Code, naming ...string) problem.Problem {
	t.Helper()
	wanted := func(p problem.Problem) bool {
		return p.Code == code && !slices.ContainsFunc(naming, func(pattern string) bool { return !regexp.MustCompile(pattern).MatchString(p.String()) })
	}
	return awaitProblems(t, h, cairnctl, func(all problem.List) error {
		return unless(slices.ContainsFunc(all, wanted), "want %s naming %q, but there are %v: %v", code, naming, all.Codes(), all)
	}).Where(wanted)[0]
}

// awaitProblems waits until the problems of a status are as wanted. Its summary and its exit code must agree with them.
func awaitProblems(t *testing.T, h host, cairnctl string, want func(problem.List) error) problem.List {
	t.Helper()
	var st status.Status
	_, err := expectation(func(o outcome) error {
		st = status.Status{}
		if err := json.Unmarshal([]byte(o.text), &st); err != nil || st.Verdict == nil {
			return fmt.Errorf("no status: %s", o)
		}
		if healthy := len(st.Problems.Of(problem.Error)) == 0; healthy != st.Verdict.Healthy || healthy != (o.code == 0) {
			return fmt.Errorf("the problems, the summary and the exit code disagree: %s", o)
		}
		return want(st.Problems)
	}).await(within(t, patience(h)), h, cairnctl+" status --output json")
	must(t, err)
	return st.Problems
}

// inPod returns the command line that runs a script in a pod.
func inPod(pod, script string) string {
	return fmt.Sprintf("kubectl exec %s -- /bin/busybox sh -ec '%s'", pod, script)
}

// doesInPod waits for a pod, and runs a script in it once.
func doesInPod(t *testing.T, server host, pod, script string) string {
	t.Helper()
	shows(t, server, inPod(pod, "echo runs"), "(?m)^runs$")
	return does(t, server, inPod(pod, script))
}

// lacks reports text that matches a pattern.
func lacks(t *testing.T, text, pattern string) {
	t.Helper()
	if found := regexp.MustCompile(pattern).FindString(text); found != "" {
		t.Errorf("want nothing like %s, but there is %q in:\n%s", pattern, found, text)
	}
}

// countLines returns a filter that counts the lines with a pattern of awk. Unlike grep, it succeeds if there is none.
func countLines(pattern string) string { return " | awk '/" + pattern + "/ {n++} END {print n+0}'" }

// unless makes an error of what was seen when ok is false.
func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return errors.New(strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// ownShell runs command lines on the build machine.
type ownShell struct {
	dir string
	env []string // beside that of the test
}

func (ownShell) Name() string { return "the workstation" }

func (s ownShell) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-c", line)
	cmd.Dir = s.dir
	cmd.Env = append(cmd.Environ(), s.env...)
	return cmd
}

func (s ownShell) Run(ctx context.Context, line string) (string, error) {
	out, err := s.command(ctx, line).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, exit.Stderr)
	}
	return string(out), err
}

func TestExitCodesCount(t *testing.T) {
	for _, tt := range []struct {
		line string
		want expectation
		ok   bool
	}{
		{"echo sold", success("^sold$"), true},
		{"echo sold >&2", success("^sold$"), true},
		{"echo other", success("^sold$"), false},
		{"echo sold; false", success("^sold$"), false},
		{"false; echo sold", success("sold"), false},
		{"false | echo sold", success("sold"), false},
		{"echo NotFound", failure("NotFound"), false},
		{"echo NotFound; exit 3", failure("^NotFound\nexit 3$"), true},
		{"echo other; exit 3", failure("NotFound"), false},
		{"echo Healthy.", verdict("Healthy"), true},
		{"echo Healthy.; exit 1", verdict("Healthy"), false},
		{"echo Unhealthy: disk; exit 1", verdict("disk"), true},
		{"echo Unhealthy: disk", verdict("disk"), false},
		{"echo a" + countLines("b"), success("^0$"), true},
	} {
		if _, err := tt.want.check(t.Context(), ownShell{}, tt.line); (err == nil) != tt.ok {
			t.Errorf("%s: error %v; want it to pass: %v", tt.line, err, tt.ok)
		}
	}
}

func TestOnlyQueriesAreRepeated(t *testing.T) {
	for line, changes := range map[string]bool{
		"cairnctl status": false,
		"cairnctl --node till-1 logs node 2>&1 | grep x":                false,
		"cairnctl volumes; cairnctl backup list":                        false,
		"kubectl get pods --show-labels >/dev/null":                     false,
		"kubectl --as editor delete pv --all --dry-run=server":          false,
		"cairnctl store restore /tmp/monday.db --yes":                   true,
		"cairnctl status; cairnctl poweroff":                            true,
		"cairnctl volumes restore default/sales":                        true,
		"cairnctl --site shop-1 --node till-1 version":                  false,
		"cairnctl --site shop-1 reboot":                                 true,
		"cairnctl upgrade":                                              true,
		"kubectl -n team delete secret a":                               true,
		"kubectl apply --dry-run=server -f a && kubectl create -f a":    true,
		"kubectl exec till -- /bin/busybox sh -c 'echo a > /data/sold'": true,
	} {
		if got := changeIn(line); (got != "") != changes {
			t.Errorf("changeIn(%q) = %q; want a change: %v", line, got, changes)
		}
	}
	s := ownShell{dir: t.TempDir()}
	if _, err := success("").await(t.Context(), s, "touch sold"); err == nil {
		t.Error("await accepts a line that changes something")
	}
	answers(t, s, "ls", "^$")
}
