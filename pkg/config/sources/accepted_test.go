package sources

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/generation"
)

func TestNewRulesSpareWhatTheMachineRanWith(t *testing.T) {
	const text = "# Caf\xe9\r\ncairn: {encryption: {}}\r\n"
	root := t.TempDir()
	store := generation.Store{Dir: filepath.Join(root, generation.Dir), Schema: 1}
	if err := os.MkdirAll(store.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	merge := func(text string) ([]config.Source, error) {
		if err := os.WriteFile(filepath.Join(root, Owner), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		all, _, _ := Find(root, cmdline.Line{})
		_, _, err := config.Merge(all)
		return all, err
	}
	all, err := merge(text)
	if err == nil {
		t.Error("a new machine takes the file")
	}
	for range 2 {
		if number, err := store.Keep(all, time.Now()); number != 1 || err != nil {
			t.Errorf("Keep() = %d, %v; want generation 1", number, err)
		}
	}
	if _, err := merge(text); err != nil {
		t.Errorf("the machine has run with the file: %v", err)
	}
	if _, err := merge(text + "hostname: a\n"); err == nil {
		t.Error("the machine takes the changed file")
	}
}
