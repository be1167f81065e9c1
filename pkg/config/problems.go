package config

import (
	"errors"
	"fmt"
	"strings"
)

// ErrNoConfig says that a config file is empty, or has only comments.
var ErrNoConfig = errors.New("no configuration in it")

// Problem is one mistake in a config file. It names the line and the key. It quotes no value that was refused, because
// a slip of the hand can put a secret below any key.
type Problem struct {
	File    string
	Line    int    // 0: the source has no lines
	Path    string // "cairn.labels.store", "write_files[0].path"; "" for the whole config file
	Message string
	// Incomplete says that a config file of k3OS lacks a key, which its owner may give by another source.
	Incomplete bool
}

func (p Problem) String() string {
	var b strings.Builder
	b.WriteString(p.File)
	if p.Line > 0 {
		fmt.Fprintf(&b, ":%d", p.Line)
	}
	if p.Path != "" {
		b.WriteString(": " + p.Path)
	}
	return b.String() + ": " + p.Message
}

// k3osKey matches a key below cairn that k3OS has too.
var k3osKey = compiled(`\bcairn\.(server_url|token|password|data_sources|labels|taints|sysctls|modules|dns_nameservers|ntp_servers|environment|wifi|k3s_args)\b`)

// inK3OSKeys returns the problem with the keys of a file that has "k3os:".
func (p Problem) inK3OSKeys() Problem {
	if p.Path == "cairn" || strings.HasPrefix(p.Path, "cairn.") {
		p.Path = "k3os" + strings.TrimPrefix(p.Path, "cairn")
	}
	p.Message = k3osKey().ReplaceAllString(p.Message, "k3os.$1")
	return p
}

// Problems are all mistakes in a config file, in its order. Nobody may use the config file.
type Problems []Problem

// Lines returns a line for each problem. Unlike Error it leaves none out.
func (p Problems) Lines() (lines []string) {
	for _, one := range p {
		lines = append(lines, one.String())
	}
	return lines
}

// maxShown limits the lines on the console.
const maxShown = 20

func (p Problems) Error() string {
	lines := make([]string, 0, maxShown+1)
	for i, one := range p {
		if i == maxShown {
			lines = append(lines, fmt.Sprintf("and %d more problems", len(p)-maxShown))
			break
		}
		lines = append(lines, one.String())
	}
	return strings.Join(lines, "\n")
}

// shown quotes and shortens a key, a path or an address for a message.
func shown(text string) string {
	const most = 60
	if len(text) > most {
		text = text[:most] + "..."
	}
	return fmt.Sprintf("%q", text)
}
