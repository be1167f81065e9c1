package main

import (
	"os/exec"
	"strings"
	"testing"
)

// TestDeps keeps out of cairnd what only a backup needs. An idle machine would pay for it with memory.
func TestDeps(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").CombinedOutput()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	for _, banned := range []string{"filippo.io/age", "github.com/minio/minio-go"} {
		if strings.Contains(string(out), banned) {
			t.Errorf("cairnd links %s; that belongs to its child, cairnctl", banned)
		}
	}
}
