package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// votersFile holds how many members vote, as far as this one knows. A member that may be the only voter begins a raft term when it
// starts (see member.Options.NewTerm). With several voters, that would depose the leader.
const votersFile = "voters"

// memberDir returns the directory of the member's own files.
func memberDir(dir string) string { return filepath.Join(dir, storeapi.MemberDir) }

// saveVoters notes the number of voters, if it changed. Call it before a change that leaves one voter, and after any other change. A
// power cut in between then only makes a member begin a term without need.
func saveVoters(dir string, n int) error {
	path := filepath.Join(dir, votersFile)
	text := strconv.Itoa(n) + "\n"
	if old, err := os.ReadFile(path); err == nil && string(old) == text {
		return nil
	}
	if err := atomicfile.Write(path, []byte(text), 0o600); err != nil {
		return fmt.Errorf("note the number of voters: %w", err)
	}
	return nil
}

// soleVoter reports whether the member may be the only voter. If nothing is noted, that is a member that does not join others.
func soleVoter(c Config) (bool, error) {
	data, err := os.ReadFile(filepath.Join(c.Dir, votersFile))
	if errors.Is(err, fs.ErrNotExist) {
		return c.Network == nil || len(c.Join) == 0, nil
	}
	if err != nil {
		return false, fmt.Errorf("number of voters: %w", err)
	}
	n, err := strconv.Atoi(strings.TrimSpace(string(data)))
	return err != nil || n <= 1, nil // If the note is damaged, a term too many does less harm than one too few.
}
