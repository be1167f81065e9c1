package airgap

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestFollow would hang if a new archive waited for the interval.
func TestFollow(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "images")
	m := &Importer{Dirs: []string{dir}, Quiet: 10 * time.Millisecond, Log: slog.New(slog.DiscardHandler)}
	seen := make(chan int, 100)
	go m.Follow(t.Context(), time.Hour, func() {
		archives, _ := m.archives()
		seen <- len(archives)
	})
	<-seen
	for i, name := range []string{"one.tar", "two.tar"} {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name), nil, 0o644)); err != nil {
			t.Fatal(err)
		}
		for n := <-seen; n != i+1; n = <-seen {
			t.Logf("a look has found %d archives", n)
		}
	}
}
