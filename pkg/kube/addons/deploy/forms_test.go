package deploy

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const cleanManifest = `# Cafe
apiVersion: v1
kind: ConfigMap
metadata:
  name: menu

data:
  menu: |
    bread
    coffee
---
apiVersion: v1
kind: Secret
metadata:
  name: till
stringData:
  pin: hunter2
`

func TestFormsOfAManifest(t *testing.T) {
	with := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(cleanManifest) }
	want, err := parse([]byte(cleanManifest))
	if err != nil || len(want) != 2 {
		t.Fatal(want, err)
	}
	for name, text := range map[string]string{
		"byte order mark":       "\ufeff" + cleanManifest,
		"UTF-16":                "\xfe\xff\x00" + strings.Join(strings.Split(with("\n", "\r\n"), ""), "\x00"),
		"CR":                    with("\n", "\r"),
		"joined before the ---": "\ufeff" + with("---", "\ufeff---"),
		"joined after the ---":  "\ufeff" + with("---\n", "---\n\ufeff"),
		"tab in an empty line":  with("\n\n", "\n\t\n"),
		"Windows-1252 comment":  with("Cafe", "Caf\xe9"),
		"no-break spaces":       with("  ", "\u00a0\u00a0", "kind: ", "kind:\u00a0"),
	} {
		if got, err := parse([]byte(text)); err != nil || !cmp.Equal(want, got) {
			t.Errorf("%s: %v: %s", name, err, cmp.Diff(want, got))
		}
	}
	for text, want := range map[string]string{
		with("  pin", "\tpin"):          "document 2: line 17: indented with a tab",
		with("hunter2", "hunter2\xe4"):  "document 2: line 17: a value has a character that is not UTF-8",
		with("---\n", "\ufeff"):         `is a line "---" missing`,
		"```yaml\n" + cleanManifest:     "line 1: ``` is Markdown",
		`{"kind": "hunter2` + "\xe4\"}": "not UTF-8",
	} {
		_, err := parse([]byte(text))
		if err == nil || !strings.Contains(summarize(err), want) || strings.Contains(summarize(err), "hunter2") {
			t.Errorf("parse(%q) = %v; want %q", text, err, want)
		}
	}
}
