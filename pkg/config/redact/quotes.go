package redact

import (
	"io"
	"regexp"
	"strings"
	"sync"

	"github.com/cairn-os/cairn/pkg/problem"
)

// quoteStart matches the words after which Kubernetes, containerd and the OCI runtimes quote what belongs to an application: a command with its
// variables expanded, its output, a URL, or the value of a field. They escape a quote once for each error that wraps it, and some not at
// all, so nobody can tell where it ends.
var quoteStart = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(strings.Join([]string{
		// crun and runc
		`OCI runtime \w+ failed: `, `unable to start container process: `, `invalid environment variable `, `\bexec: `,
		// probes and hooks
		`\bcmd=`, `\bcommand '`, `command timed out`, `lifecycle hook `, `"Failed to execute PostStartHook"`, `"PreStop hook failed"`,
		`"Probe (?:failed|errored|succeeded with a warning)"`,
		// volumes
		`Mounting arguments: `, `\b[sS]ubPath\b`,
		// objects that are refused
		`(?:Invalid|Unsupported|Duplicate) value: `, `denied the request`, `denied request`, `rejected by webhook `, `failed to create typed `,
		// the YAML of static pods
		`unknown anchor `, `yaml: cannot decode `, `(?:invalid|unsupported) map key`,
	}, "|"))
})

// subject matches the fields of a log's line that say which object it is about. Inside of a quote their quotation marks would be escaped.
var subject = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(` (?:pod|podUID|containerName|containerID|controller|logger)="[\w./:-]*"`)
})

// continuation matches a further line of a value, as klog writes it. The supervisor puts the time before it.
var continuation = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(?:\S+ )?\t`) })

// splitLength is the length in bytes at which the supervisor splits a line.
const splitLength = 8 << 10

// Log returns a writer that passes the log of a process on to out, without what it quotes of applications. Of a line with such a quote it
// keeps the start, the cause if it knows that, and the names of pod and container. Close passes on an unfinished last line.
func Log(out io.Writer) io.WriteCloser {
	inQuote := true // the log may begin in the middle of one
	split := false  // the line before goes on
	return &writer{out: out, mask: func(text string) string {
		var kept strings.Builder
		for line := range strings.Lines(text) {
			continues := split || continuation().MatchString(line)
			if split = len(line) >= splitLength; inQuote && continues {
				continue
			}
			line, inQuote = withoutQuote(line)
			kept.WriteString(line)
		}
		return kept.String()
	}}
}

// withoutQuote cuts a line, and reports whether it had a quote.
func withoutQuote(line string) (string, bool) {
	at := quoteStart().FindStringIndex(line)
	if at == nil {
		return line, false
	}
	quote := strings.TrimSuffix(line[at[1]:], "\n")
	start := strings.TrimSuffix(line[:at[1]], " ") + " " + Mask
	return problem.WithCause(start, quote) + strings.Join(subject().FindAllString(quote, -1), "") + "\n", true
}
