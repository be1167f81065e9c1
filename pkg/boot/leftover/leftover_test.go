package leftover

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestRemove(t *testing.T) {
	goes := map[string]bool{
		"/var/tmp/b.age.2981736451.partial":                   true,
		"/var/tmp/b.age.partial":                              true,
		"/var/tmp/b.age.cairn-17.partial":                     true,
		"/var/tmp/cairn-support-till-1.tar.gz.88.partial":     true,
		"/var/tmp/cairn-verify-123/store.db":                  true,
		"/var/tmp/cairn-scratch-123/store.db":                 true,
		"/var/lib/cairn/.tmp-4711":                            true,
		"/var/lib/cairn/server/tls/.tmp-4711":                 true,
		"/var/lib/cairn/upgrade/history/.tmp-1":               true,
		"/var/tmp/b.age":                                      false,
		"/var/tmp/cairn-backup-1-20270108T120000Z.age":        false,
		"/var/tmp/film.mkv.12345678.partial":                  false,
		"/var/tmp/mine/b.age.1.partial":                       false,
		"/var/lib/cairn/config.yaml":                          false,
		"/var/lib/cairn/server/manifests/.tmp-notes":          false,
		"/var/lib/cairn/storage/pvc-1_shop_db/.tmp-4711":      false,
		"/var/lib/cairn/containerd/snapshots/.tmp-4711":       false,
		"/var/lib/cairn/restore/server/.tmp-4711":             false,
		"/var/lib/cairn/takeover/last/lib/storage/.tmp-4711":  false,
		"/var/lib/cairn/server/static/.tmp-4711/chart.tar.gz": false,
	}
	root := t.TempDir()
	for path := range goes {
		if err := errors.Join(os.MkdirAll(filepath.Dir(root+path), 0o700), os.WriteFile(root+path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Remove(root); err != nil {
		t.Fatal(err)
	}
	for path, want := range goes {
		if _, err := os.Stat(root + path); (err != nil) != want {
			t.Errorf("%s is removed: %v; want %v", path, err != nil, want)
		}
	}
	if removed, err := Remove(t.TempDir()); removed != nil || err != nil {
		t.Errorf("on an empty disk: %q, %v; want nothing", removed, err)
	}
}
