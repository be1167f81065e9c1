package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

func TestVolumes(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, volumes.Dir, "pvc-1_shop_sales")
	file := filepath.Join(dir, "2026", "sold")
	if err := errors.Join(
		os.MkdirAll(filepath.Dir(file), 0o755), os.Mkdir(filepath.Join(root, volumes.Dir, "lost+found"), 0o755),
		os.WriteFile(file, []byte(strings.Repeat("roll", 1<<19)), 0o644),
		// None of these takes space.
		os.Truncate(file, 1<<30), os.Link(file, file+".twin"), os.Symlink("/usr", filepath.Join(dir, "elsewhere")),
	); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"volumes":         `STATE\nshop +sales +2\.0 MiB +pvc-1 +unknown\n\n.* are free in `,
		"volumes -o json": `(?s)"claim": "sales",.*"used_bytes": 2\d{6}\n`,
		"volumes /none":   `/none: no such file`,
	} {
		var out strings.Builder
		run(t.Context(), &out, &out, strings.Fields(line), paths{root: root})
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("%s prints\n%s\nwant %s", line, &out, want)
		}
	}
}

// TestRemoveDeletedVolume needs no node: a full disk may have stopped it.
func TestRemoveDeletedVolume(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, volumes.Dir, "pvc-1_shop_sales")
	if err := errors.Join(os.MkdirAll(dir, 0o755), volumes.Discard(dir, time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC))); err != nil {
		t.Fatal(err)
	}
	for _, step := range [][2]string{
		{"volumes", `shop +sales .* deleted 2026-03-01 08:00, 7d left`},
		{"volumes remove shop/other --yes", `has no deleted or orphaned volume shop/other`},
		{"volumes restore shop/sales", `the node does not answer`},
		{"volumes remove shop/sales --yes", `Removed `},
		{"volumes", `STATE\n\n`},
	} {
		var out strings.Builder
		run(t.Context(), &out, &out, strings.Fields(step[0]), paths{root: root})
		if !regexp.MustCompile(step[1]).MatchString(out.String()) {
			t.Errorf("%s prints\n%s\nwant %s", step[0], &out, step[1])
		}
	}
}

func TestMoveAsksWhileTheNodeExists(t *testing.T) {
	root := t.TempDir()
	list := filepath.Join(root, volumes.ListPath)
	l := volumes.List{Node: "hub", Volumes: []volumes.Volume{
		{Namespace: "shop", Claim: "sales", Node: "till"}, {Namespace: "shop", Claim: "lost", Node: "old", NodeGone: true},
	}}
	if err := errors.Join(os.MkdirAll(filepath.Dir(list), 0o755), l.Save(list)); err != nil {
		t.Fatal(err)
	}
	for args, wantStop := range map[string]bool{"shop/sales hub": true, "shop/sales hub --yes": false, "shop/sales till": false, "shop/lost hub": false} {
		_, stderr, _ := cairnctl(t, paths{root: root}, strings.Fields("volumes move "+args)...)
		if stopped := strings.Contains(stderr, errNotConfirmed.Error()); stopped != wantStop {
			t.Errorf("volumes move %s: %q; want it to stop at the question: %v", args, stderr, wantStop)
		}
	}
}
