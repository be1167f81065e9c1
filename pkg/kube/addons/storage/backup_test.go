package storage

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestHostPathsOfStaticPods(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"ST.YAML":     "kind: Pod\nspec: {volumes: [{name: a, hostPath: {path: /srv/static}}]}",
		".hidden":     "kind: Pod\nspec: {volumes: [{name: a, hostPath: {path: /srv/hidden}}]}",
		"broken.yaml": "{",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := hostPaths(staticPods(dir)), []string{"/srv/static"}; !slices.Equal(got, want) {
		t.Errorf("the host paths are %q; want %q", got, want)
	}
}
