package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHubSeesNoSSHKey(t *testing.T) {
	for key, want := range map[string]bool{"-----BEGIN OPENSSH PRIVATE KEY-----\n": true, "AGE-SECRET-KEY-1\n": false, "oven tulip gravel monday\n": false} {
		dir := t.TempDir()
		file := filepath.Join(dir, "key")
		if err := os.WriteFile(file, []byte(key), 0o600); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		to := destination{site: "shop", node: "till", kubeconfig: filepath.Join(dir, "none")}
		to.run(t.Context(), streams{out: &out, errs: &out}, commandLine{"restore", "--promote", "-i", file})
		if got := strings.Contains(out.String(), "has an SSH key"); got != want {
			t.Errorf("with the key %q: %s; want a refusal: %v", key, &out, want)
		}
	}
}
