package problem

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the manual's table of codes")

// TestManual checks that the manual's page ends with the table of all codes.
func TestManual(t *testing.T) {
	const path, heading = "../../overlay/usr/share/doc/cairn/problems.md", "## All codes\n"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	before, _, _ := strings.Cut(string(page), heading)
	want := before + heading + "\n" + table()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Error("problems.md is out of date; run go test ./pkg/problem -update")
	}
}

// table has lines of 80 characters.
func table() string {
	codeWidth := 0
	for _, k := range Kinds() {
		codeWidth = max(codeWidth, len(k.Code))
	}
	const severityWidth, frame = 8, 10
	textWidth := 80 - frame - severityWidth - codeWidth
	var b strings.Builder
	row := func(code, severity, text string) {
		fmt.Fprintf(&b, "| %-*s | %-*s | %-*s |\n", codeWidth, code, severityWidth, severity, textWidth, text)
	}
	row("code", "severity", "meaning")
	fmt.Fprintf(&b, "|%s|%s|%s|\n", strings.Repeat("-", codeWidth+2), strings.Repeat("-", severityWidth+2), strings.Repeat("-", textWidth+2))
	for _, k := range Kinds() {
		code, severity, line := string(k.Code), string(k.Severity), ""
		for word := range strings.FieldsSeq(strings.ReplaceAll(k.Meaning, "`", "")) {
			if len(line)+1+len(word) > textWidth {
				row(code, severity, line)
				code, severity, line = "", "", ""
			}
			line = strings.TrimSpace(line + " " + word)
		}
		row(code, severity, line)
	}
	return b.String()
}
