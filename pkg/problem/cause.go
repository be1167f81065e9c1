package problem

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// knownCauses matches the phrases of Kubernetes, containerd, Helm and the kernel that hold nothing but fixed words, numbers, and names of
// objects and fields.
var knownCauses = sync.OnceValue(func() *regexp.Regexp {
	const name = `[a-zA-Z0-9][\w.-]{0,252}`
	return regexp.MustCompile(strings.Join([]string{
		`\b(?:[sS]ecrets?|[cC]onfig[mM]aps?|persistentvolumeclaims?|storageclass(?:\.storage\.k8s\.io)?|serviceaccounts?|namespaces?|[rR]untime[cC]lass|chart) "` + name + `" not found`,
		`couldn't find key ` + name + ` in (?:Secret|ConfigMap) ` + name + `/` + name,
		`no matches for kind "\w+" in version "[\w./-]+"`,
		`\bspec\.[\w.\[\]]+: (?:Required value|Invalid value|Forbidden)`,
		`spec\.\w+ has no effect|hides previous definition|is deprecated`,
		`field is immutable|context deadline exceeded|timed out waiting|failurePolicy is abort`,
		`executable file not found|(?i:exec format error|no such file or directory|not a directory|permission denied|operation not permitted)`,
		`(?i:read-only file system|no space left on device|cannot allocate memory|too many open files|input/output error)`,
		`no such host|server misbehaving|connection refused|connection reset|network is unreachable|no route to host|i/o timeout`,
		`certificate signed by unknown authority|certificate has expired|HTTP response to HTTPS client`,
		`401 Unauthorized|403 Forbidden|404 Not Found|429 Too Many Requests|pull access denied|no match for platform|not found$`,
		`unable to apply cgroup configuration|error mounting|chdir to(?: cwd)?|container init was OOM-killed`,
		`is not executable|the memory limit could be too low|the (?:variable ` + name + `|command) has a NUL byte`,
		`hostPath type check failed|no IP addresses available|(?:will run as root|non-numeric user)`,
	}, "|"))
})

// maxCauses is how many phrases Cause returns.
const maxCauses = 3

// Cause returns those phrases of another program's message that are known to quote no value, or "".
func Cause(message string) string {
	if said := Rephrase(message); said != "" {
		return said
	}
	if strings.Contains(message, "executable file `") { // crun has the name in the middle of the phrase
		return "executable file not found"
	}
	var phrases []string
	for _, phrase := range knownCauses().FindAllString(message, -1) {
		if len(phrases) < maxCauses && !slices.Contains(phrases, phrase) {
			phrases = append(phrases, phrase)
		}
	}
	return strings.Join(phrases, ", ")
}

// WithCause returns text, followed by the Cause in message if there is one.
func WithCause(text, message string) string {
	if cause := Cause(message); cause != "" {
		return text + ": " + cause
	}
	return text
}
