package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestVolumes(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, volumeDir, "pvc-1_shop_sales")
	file := filepath.Join(dir, "2026", "sold")
	if err := errors.Join(
		os.MkdirAll(filepath.Dir(file), 0o755), os.Mkdir(filepath.Join(root, volumeDir, "lost+found"), 0o755),
		os.WriteFile(file, []byte(strings.Repeat("roll", 1<<19)), 0o644),
		// None of these takes space.
		os.Truncate(file, 1<<30), os.Link(file, file+".twin"), os.Symlink("/usr", filepath.Join(dir, "elsewhere")),
	); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"volumes":         `VOLUME\nshop +sales +2\.0 MiB +pvc-1\n\n.* are free in `,
		"volumes -o json": `"claim": "sales",\s+"used_bytes": 2\d{6}\n`,
		"volumes /none":   `/none: no such file`,
	} {
		var out strings.Builder
		run(t.Context(), &out, &out, strings.Fields(line), paths{root: root})
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("%s prints\n%s\nwant %s", line, &out, want)
		}
	}
}
