package smallfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("four"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path  string
		limit int64
		want  string
		err   error
	}{
		{path, 4, "four", nil},
		{path, 3, "", ErrTooLarge},
		{"/dev/zero", 3, "", ErrTooLarge},
		{path + ".missing", 3, "", fs.ErrNotExist},
	} {
		if got, err := Read(tt.path, tt.limit); string(got) != tt.want || !errors.Is(err, tt.err) {
			t.Errorf("Read(%s, %d) = %q, %v; want %q, %v", tt.path, tt.limit, got, err, tt.want, tt.err)
		}
	}
}
