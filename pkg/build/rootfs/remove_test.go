package rootfs

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
)

func emptyAssembly(t *testing.T, recipe *Recipe) *assembly {
	t.Helper()
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { root.Close() })
	return &assembly{recipe: recipe, root: root}
}

func TestPrune(t *testing.T) {
	recipe := &Recipe{Remove: []string{"doc", "fw/*"}, Keep: []string{"fw/ax-77.ucode"}}
	for _, tt := range []struct {
		name     string
		files    string // LINK>TARGET is a link
		left     string // empty for an error
		outdated string
	}{
		{"as written", "bin/sh doc/a fw/ax-72.ucode fw/ax-77.ucode fw/bz-77.ucode", "bin/sh fw/ax-77.ucode", ""},
		{"nothing to remove", "bin/sh fw/ax-77.ucode", "bin/sh fw/ax-77.ucode", "remove: nothing matches doc"},
		{"another version", "doc/a fw/ax-72.ucode fw/ax-100.ucode fw/ax-b0-77.ucode", "fw/ax-100.ucode fw/ax-72.ucode",
			"keep: fw/ax-77.ucode is gone; the image has [fw/ax-100.ucode fw/ax-72.ucode] instead"},
		{"moved behind a link", "doc/a fw/intel/ax-77.ucode fw/ax-77.ucode>intel/ax-77.ucode", "fw/ax-77.ucode", ""},
		{"gone in every version", "doc/a fw/bz-77.ucode", "", ""},
		{"a link to nowhere", "doc/a fw/ax-77.ucode>intel/ax-77.ucode", "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := emptyAssembly(t, recipe)
			for file := range strings.FieldsSeq(tt.files) {
				var err error
				if link, target, ok := strings.Cut(file, ">"); ok {
					err = errors.Join(a.root.MkdirAll(path.Dir(link), 0o755), a.root.Symlink(target, link))
				} else {
					err = a.write(file, nil)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			outdated, err := a.prune()
			if got := strings.Join(outdated, "\n"); got != tt.outdated || (err != nil) != (tt.left == "") {
				t.Fatalf("prune = %q, %v; want %q, and the files %q", got, err, tt.outdated, tt.left)
			}
			if left := regularFiles(t, a.root.FS()); err == nil && left != tt.left {
				t.Errorf("left are %q; want %q", left, tt.left)
			}
		})
	}
}

func regularFiles(t *testing.T, files fs.FS) string {
	t.Helper()
	var names []string
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(names, " ")
}
