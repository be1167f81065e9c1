package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/cairn-os/cairn/pkg/config"
)

// overlay holds the files of a machine's root, the manual among them.
const overlay = "../../../overlay"

func TestHelpTopic(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, manualDir), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"upgrade": "# Upgrade a machine\n\nText.\n", "network": "# Set up the network\n"} {
		if err := os.WriteFile(filepath.Join(root, manualDir, name+".md"), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name, root string
		args       []string
		want       []string // parts of the output
		not        string   // no part of it
	}{
		{"page of a command", root, []string{"upgrade"}, []string{"# Upgrade a machine\n\nText.\n\n", "cairnctl upgrade --help"}, "Usage:"},
		{"page of no command", root, []string{"network"}, []string{"# Set up the network\n"}, "--help"},
		{"command without a page", root, []string{"store", "restore"}, []string{"cairnctl store restore FILE", "--yes"}, "#"},
		{"command below one with a page", root, []string{"upgrade", "history"}, []string{"cairnctl upgrade history [ID]"}, "#"},
		{"list", root, nil, []string{"Control the node:", "\n  network  Set up the network\n  upgrade  Upgrade a machine\n"}, "#"},
		{"workstation, command", t.TempDir(), []string{"upgrade"}, []string{"Usage:\n  cairnctl upgrade"}, "#"},
		{"workstation, list", t.TempDir(), nil, []string{"Control the node:"}, "TOPIC:"},
	} {
		out, errs, code := cairnctl(t, paths{root: tt.root}, append([]string{"help"}, tt.args...)...)
		if code != exitOK || errs != "" {
			t.Errorf("%s: exit code %d, %q", tt.name, code, errs)
		}
		for _, want := range tt.want {
			if !strings.Contains(out, want) {
				t.Errorf("%s: want %q in\n%s", tt.name, want, out)
			}
		}
		if strings.Contains(out, tt.not) {
			t.Errorf("%s: want no %q in\n%s", tt.name, tt.not, out)
		}
	}
	for _, args := range [][]string{{"help", "nonsense"}, {"help", "store", "nonsense"}, {"help", "../cairn/upgrade"}} {
		if out, errs, code := cairnctl(t, paths{root: root}, args...); code != exitUsage || out != "" || !strings.Contains(errs, "no help for") {
			t.Errorf("%v: exit code %d, %q, %q; want %d", args, code, out, errs, exitUsage)
		}
	}
	out, _, _ := cairnctl(t, paths{root: root}, "__complete", "help", "")
	for _, want := range []string{"network\tSet up the network\n", "upgrade\tUpgrade a machine\n", "rollback\t"} {
		if strings.Count("\n"+out, "\n"+want) != 1 {
			t.Errorf("completion offers\n%s\nwant %q once", out, want)
		}
	}
}

var (
	link      = regexp.MustCompile(`\]\(([^)]+)\)`)
	yamlBlock = regexp.MustCompile("(?ms)^ *```yaml\n(.*?)^ *```")
	command   = regexp.MustCompile("cairnctl ([^`\n#|<>\\\\]+)")
)

// TestManual holds the manual and the README against the programs: links lead to pages, examples of configuration are
// accepted, and commands exist.
func TestManual(t *testing.T) {
	pages, err := manual(overlay)
	if err != nil || len(pages) < 10 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	readme, err := os.ReadFile("../../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	set := map[string]bool{}
	for _, p := range pages {
		checkPage(t, p)
	}
	for _, m := range link.FindAllStringSubmatch(string(readme), -1) {
		if _, err := os.Stat(filepath.Join("../../..", m[1])); err != nil && strings.HasPrefix(m[1], "overlay/") {
			t.Errorf("README.md: the link to %s leads to no page", m[1])
		}
	}
	for _, p := range append(pages, page{name: "README", text: string(readme)}) {
		for _, m := range yamlBlock.FindAllStringSubmatch(p.text, -1) {
			if strings.Contains(m[1], "apiVersion:") {
				continue // for Kubernetes
			}
			text := strings.ReplaceAll(m[1], "AAAA...", "AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t")
			c, _, err := config.Merge([]config.Source{{Name: p.name, Data: []byte(text)}})
			if err != nil {
				t.Errorf("%v\nin\n%s", err, text)
			} else if p.name == "keys" {
				mark(reflect.ValueOf(*c), set)
			}
		}
		for _, m := range command.FindAllStringSubmatch(p.text, -1) {
			checkCommand(t, p.name, pages, strings.Fields(m[1]))
		}
	}
	for key, there := range set {
		if !there {
			t.Errorf("keys.md has no example of config.%s", key)
		}
	}
}

// checkPage holds a page to what a console shows, and its links to the manual's other pages.
func checkPage(t *testing.T, p page) {
	t.Helper()
	if !strings.HasPrefix(p.text, "# "+p.title+"\n") || p.title == "" {
		t.Errorf("%s.md does not begin with a heading", p.name)
	}
	for i, line := range strings.Split(p.text, "\n") {
		if n := utf8.RuneCountInString(line); n > 80 {
			t.Errorf("%s.md:%d: %d characters; a console has 80", p.name, i+1, n)
		}
	}
	for _, m := range link.FindAllStringSubmatch(p.text, -1) {
		want := ".md"
		if regexp.MustCompile(`!\[[^]]*` + regexp.QuoteMeta(m[0])).MatchString(p.text) { // a picture
			want = ".png"
		}
		if _, err := os.Stat(filepath.Join(overlay, manualDir, m[1])); err != nil || filepath.Ext(m[1]) != want {
			t.Errorf("%s.md: the link to %s leads to no page", p.name, m[1])
		}
	}
}

// checkCommand parses a command line of the manual.
func checkCommand(t *testing.T, where string, pages []page, words []string) {
	t.Helper()
	top := newRoot(paths{})
	top.InitDefaultHelpCmd()
	cmd, rest, err := top.Find(words)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err == nil {
		err = cmd.ValidateArgs(cmd.Flags().Args())
	}
	if err != nil || cmd == top {
		t.Errorf("%s: cairnctl %s: no such command (%v)", where, strings.Join(words, " "), err)
	}
	if cmd.Name() == "help" && len(rest) > 0 && !slices.ContainsFunc(pages, func(p page) bool { return slices.Equal(rest, []string{p.name}) }) {
		t.Errorf("%s: cairnctl %s: no such page", where, strings.Join(words, " "))
	}
}

// mark notes which fields of v and of what it holds are set: "Window.Start".
func mark(v reflect.Value, set map[string]bool) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			key := v.Type().Name() + "." + v.Type().Field(i).Name
			set[key] = set[key] || !v.Field(i).IsZero()
			mark(v.Field(i), set)
		}
	case reflect.Slice:
		for i := range v.Len() {
			mark(v.Index(i), set)
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			mark(v.MapIndex(key), set)
		}
	}
}
