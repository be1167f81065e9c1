package redact

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

// pattern is one form of a credential.
type pattern struct {
	hints []string       // a line without any of these has no match; that is much faster to find out
	match *regexp.Regexp // its first group stays, and so does its second, which follows the secret
	// applies may exempt a match. It is nil if none is exempt.
	applies func(match string) bool
}

// patterns match no quotation mark or backslash where they can avoid it, so that JSON stays valid.
var patterns = sync.OnceValue(func() []pattern {
	const key = `\b(?:(?:cairn|k3os)\.[\w.-]+|(?:init|boot|run)_cmd)=`
	keys := []string{"cairn.", "k3os.", "_cmd="}
	return []pattern{
		// The kernel command line, with its three ways to quote. Even a misspelt key may have a secret value.
		{keys, regexp.MustCompile(`("` + key + `)[^"\\\n]+`), isConfiguration},
		{keys, regexp.MustCompile(`(` + key + `")[^"\n]+`), isConfiguration},
		{keys, regexp.MustCompile(`(` + key + `)[^\s"\\]+`), isConfiguration},
		{[]string{"K10"}, regexp.MustCompile(`(K10[0-9a-fA-F]{64}::[a-z0-9-]+:)[^\s"\\]+`), nil},
		{[]string{"@"}, regexp.MustCompile(`(://[^\s/:@"]*:)[^\s/"]+(@)`), nil},
		{[]string{"@"}, regexp.MustCompile(`(\w:)[^\s/:@"\\]+(@[\w.-]+(?::\d+)?/)`), nil}, // a login in the name of an image
		{[]string{"Bearer ", "Basic "}, regexp.MustCompile(`((?:Bearer|Basic) )[\w.~+/=-]{16,}`), nil},
		{[]string{"eyJ"}, regexp.MustCompile(`()eyJ[\w-]+\.eyJ[\w-]+\.[\w-]+`), nil}, // a JSON Web Token
		{[]string{"PRIVATE KEY"}, regexp.MustCompile(`(-----BEGIN [A-Z ]*PRIVATE KEY-----)(?:[^"\\\n]|\\[^"\n])+`), nil},
		{[]string{"password="}, regexp.MustCompile(`(,password=)[^\s,"\\]+`), nil}, // among the options of a mount
		{[]string{"AGE-SECRET-KEY"}, regexp.MustCompile(`(AGE-SECRET-KEY-)[\w-]+`), nil},
	}
})

// isConfiguration reports whether a parameter of the kernel command line is configuration. Others, such as cairn.slot, control the boot.
func isConfiguration(parameter string) bool { return len(cmdline.Parse(parameter).Config()) > 0 }

// maskPatterns replaces everything in text that has the form of a credential.
func maskPatterns(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		for _, p := range patterns() {
			line = p.mask(line)
		}
		out.WriteString(line)
	}
	return out.String()
}

func (p pattern) mask(line string) string {
	if !slices.ContainsFunc(p.hints, func(hint string) bool { return strings.Contains(line, hint) }) {
		return line
	}
	return p.match.ReplaceAllStringFunc(line, func(match string) string {
		if p.applies != nil && !p.applies(match) {
			return match
		}
		return p.match.ReplaceAllString(match, "${1}"+Mask+"${2}")
	})
}
