package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// noUnnamed stands for a file system without O_TMPFILE.
func noUnnamed(string) (draft, error) { return draft{}, errors.ErrUnsupported }

func namesIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func writeNew(f *os.File) error {
	_, err := f.WriteString("new")
	return err
}

func TestCreate(t *testing.T) {
	theirs := func(path string) error { return os.WriteFile(path, []byte("theirs"), 0o600) }
	for kind, unnamed := range map[string]func(string) (draft, error){"unnamed": openUnnamed, "partial": noUnnamed} {
		for _, tt := range []struct {
			name           string
			before, during func(path string) error
			content, err   string
		}{
			{name: "a new file", content: "new"},
			{name: "it exists", before: theirs, content: "theirs", err: "exists"},
			{name: "somebody makes it meanwhile", during: theirs, content: "theirs", err: "exists"},
			{name: "writing fails", during: func(string) error { return errors.New("cut off") }, err: "cut off"},
		} {
			dir := t.TempDir()
			path := filepath.Join(dir, "b.age")
			if tt.before != nil {
				if err := tt.before(path); err != nil {
					t.Fatal(err)
				}
			}
			err := create(path, func(f *os.File) error {
				if err := writeNew(f); err != nil || tt.during == nil {
					return err
				}
				return tt.during(path)
			}, unnamed)
			content, _ := os.ReadFile(path)
			if (err != nil) != (tt.err != "") || err != nil && !strings.Contains(err.Error(), tt.err) || string(content) != tt.content {
				t.Errorf("%s, %s: %v, content %q; want %q, %q", kind, tt.name, err, content, tt.err, tt.content)
			}
			if names := namesIn(t, dir); slices.ContainsFunc(names, IsTemporary) {
				t.Errorf("%s, %s: it leaves %q", kind, tt.name, names)
			}
		}
	}
}

// TestCreateShowsNothingUntilComplete looks at what a kill or a power cut would leave.
func TestCreateShowsNothingUntilComplete(t *testing.T) {
	dir := t.TempDir()
	d, err := openUnnamed(filepath.Join(dir, "b.age"))
	if err != nil {
		t.Skipf("%s has no files without a name: %v", dir, err)
	}
	d.Close()
	if err := Create(filepath.Join(dir, "b.age"), func(f *os.File) error {
		err := writeNew(f)
		if names := namesIn(t, dir); len(names) > 0 {
			t.Errorf("while it writes, the directory has %q; want nothing", names)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

func TestCreateRemovesOnlyAbandonedDrafts(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"monday.age.cairn-4711.partial", "film.mkv.12345678.partial"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("half"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	second := func(*os.File) error { return create(filepath.Join(dir, "second"), writeNew, noUnnamed) }
	if err := create(filepath.Join(dir, "first"), second, noUnnamed); err != nil {
		t.Fatalf("one Create during another: %v", err)
	}
	if got, want := namesIn(t, dir), []string{"film.mkv.12345678.partial", "first", "second"}; !slices.Equal(got, want) {
		t.Errorf("the directory has %q; want %q", got, want)
	}
}
