// Package split keeps two clusters with the same keys from running side by side unnoticed. That happens when a server comes back after its
// backup was restored on another machine.
//
// Each server looks on the local network for API servers of its own CA that are no members of its store, and asks them who they are. An
// agent that was promoted names the servers that it has replaced. Those stop for good. In all other cases nobody knows which cluster the
// owner wants, so both report it.
package split

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Files below layout.StateDir.
const (
	// PredecessorsFile has a line for the identity of each server that this one has replaced by its promotion.
	PredecessorsFile = "server/predecessors"
	// SuccessorFile has the name of the server that has replaced this one. It lies with the store, so a restore removes it.
	SuccessorFile = "store/successor"
)

// Predecessors returns the identities in the PredecessorsFile below dir.
func Predecessors(dir string) ([]string, error) {
	data, err := os.ReadFile(filepath.Join(dir, PredecessorsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.Fields(string(data)), err
}

// SavePredecessors writes the PredecessorsFile below dir.
func SavePredecessors(dir string, identities []string) error {
	return atomicfile.Write(filepath.Join(dir, PredecessorsFile), []byte(strings.Join(identities, "\n")+"\n"), 0o600)
}

// Successor returns the name in the SuccessorFile below dir, or "" if there is none to read.
func Successor(dir string) string {
	data, _ := os.ReadFile(filepath.Join(dir, SuccessorFile)) // a Watch finds the successor again
	return strings.TrimSpace(string(data))
}

func saveSuccessor(dir, name string) error {
	return atomicfile.Write(filepath.Join(dir, SuccessorFile), []byte(name+"\n"), 0o600)
}
