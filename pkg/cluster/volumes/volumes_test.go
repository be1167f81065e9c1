package volumes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fill creates the directory of a volume with one file, and returns its path.
func fill(t *testing.T, dir, name string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	must(t, os.MkdirAll(path, 0o755))
	must(t, os.WriteFile(filepath.Join(path, "sold"), []byte("12 rolls"), 0o644))
	return path
}

// states returns "NAME STATE" of all directories.
func states(t *testing.T, l List) string {
	t.Helper()
	dirs, err := l.Scan()
	must(t, err)
	var all []string
	for _, d := range dirs {
		all = append(all, d.Name+" "+string(d.State))
	}
	return strings.Join(all, ", ")
}

func TestList(t *testing.T) {
	path := filepath.Join(t.TempDir(), "volumes.json")
	if _, err := Load(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Load of no file = %v; want fs.ErrNotExist", err)
	}
	l := List{Node: "till", Volumes: []Volume{{Name: "pvc-1", Backup: true}}, Dirs: []string{Dir}}
	must(t, l.Save(path))
	first, err := os.Stat(path)
	must(t, err)
	must(t, l.Save(path))
	if second, err := os.Stat(path); err != nil || !os.SameFile(first, second) {
		t.Errorf("the same list was written again (%v)", err)
	}
	got, err := Load(path)
	if diff := cmp.Diff(l, got); err != nil || diff != "" {
		t.Errorf("Load: %v\n%s", err, diff)
	}
	must(t, Retire(path))
	if got, err := Load(path); err != nil || !cmp.Equal(got, List{Dirs: l.Dirs}) {
		t.Errorf("after Retire: %+v, %v; want only Dirs", got, err)
	}
}

// shop returns the list of a machine with a directory in each state.
func shop(t *testing.T) List {
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "k3s")
	must(t, os.Symlink(dir, link))
	fill(t, dir, "pvc-1_shop_bound")
	fill(t, dir, "pvc-4_shop_orphan")
	fill(t, dir, ".restore_shop_x")
	fill(t, dir, "my_own_files")
	must(t, Discard(fill(t, dir, "pvc-5_shop_deleted"), noon))
	return List{
		Node: "till", Dirs: []string{dir},
		Volumes: []Volume{
			{Name: "pvc-1", Namespace: "shop", Claim: "bound", Node: "till", Path: filepath.Join(link, "pvc-1_shop_bound")},
			{Name: "pvc-2", Namespace: "shop", Claim: "moved", Node: "hub", Path: fill(t, dir, "pvc-2_shop_moved")},
		},
		Unbound: []Volume{{Name: "pvc-3", Node: "till", Path: fill(t, dir, "pvc-3_shop_retained")}},
	}
}

func TestRemove(t *testing.T) {
	const all = "pvc-1 bound, pvc-2 elsewhere, pvc-3 released, pvc-4 orphaned, pvc-5 deleted"
	for _, tt := range []struct{ ref, gone, refusal string }{
		{"pvc-1", "", "delete the claim first"},
		{"shop/bound", "", "has no deleted or orphaned volume"},
		{"shop/moved", "pvc-2 elsewhere, ", ""},
		{"pvc-3", "", "kubectl delete pv pvc-3"},
		{"pvc-4", "pvc-4 orphaned, ", ""},
		{"shop/deleted", ", pvc-5 deleted", ""},
		{"own/files", "", "has no deleted or orphaned volume"},
	} {
		l := shop(t)
		dirs, _ := l.Scan()
		d, err := Find(dirs, tt.ref)
		if err == nil {
			err = d.Remove(noon)
		}
		if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("remove %s = %v; want the refusal %q", tt.ref, err, tt.refusal)
		}
		if got, want := states(t, l), strings.Replace(all, tt.gone, "", 1); got != want {
			t.Errorf("after remove %s: %s; want %s", tt.ref, got, want)
		}
	}
	l := shop(t)
	must(t, Discard(fill(t, l.Dirs[0], "pvc-6_shop_deleted"), noon))
	dirs, _ := List{Dirs: l.Dirs}.Scan()
	if err := dirs[0].Remove(noon); err == nil {
		t.Error("a machine without a list removed a directory")
	}
	if d, err := Find(dirs, "shop/deleted"); err == nil {
		t.Errorf("Find chose %s of two directories", d.ID)
	}
}

func TestProblems(t *testing.T) {
	for _, tt := range []struct {
		name    string
		volume  Volume // of shop/CLAIM; a relative path is in the default directory
		waiting string
		want    string
	}{
		{"present", Volume{Name: "pvc-1", Claim: "bound", Node: "till", Path: "pvc-1_shop_bound"}, "", `^$`},
		{"of another node", Volume{Name: "pvc-9", Claim: "a", Node: "hub", Path: "pvc-9_shop_a"}, "", `^$`},
		{"missing", Volume{Name: "pvc-9", Claim: "a", Node: "till", Path: "pvc-9_shop_a"}, "", `shop/a is missing.*: To start .*create-empty shop/a`},
		{"missing, in backups", Volume{Name: "pvc-9", Claim: "a", Node: "till", Path: "pvc-9_shop_a", Backup: true}, "", `volumes recover shop/a.*create-empty shop/a`},
		{"not mounted", Volume{Name: "pvc-9", Claim: "a", Node: "till", Path: "/none/pvc-9_shop_a"}, "", `Mount the disk with /none\. .*create-empty`},
		{"in the trash", Volume{Name: "pvc-5", Claim: "deleted", Node: "till", Path: "pvc-5_shop_deleted"}, "", `volumes restore [0-9a-f]{8}`},
		{"under another name", Volume{Name: "pvc-9", Claim: "orphan", Node: "till", Path: "pvc-9_shop_orphan"}, "", `volumes restore pvc-4`},
		{"disk moved", Volume{Name: "pvc-2", Claim: "moved", Node: "hub", Path: "pvc-2_shop_moved", NodeGone: true}, "", `volumes move shop/moved till`},
		{"a second copy", Volume{Name: "pvc-2", Claim: "moved", Node: "hub", Path: "pvc-2_shop_moved"}, "", `: If hub has the directory too, compare.*move shop/moved till.*remove pvc-2`},
		{"a path that a node made up", Volume{Name: "etc", Claim: "a", Node: "hub", Path: "/etc"}, "", `^$`},
		{"node gone", Volume{Name: "pvc-9", Claim: "a", Node: "hub", Path: "pvc-9_shop_a", NodeGone: true}, "", `node hub, which does not exist.*create-empty shop/a`},
		{"node gone, in backups", Volume{Name: "pvc-9", Claim: "a", Node: "hub", Path: "pvc-9_shop_a", NodeGone: true, Backup: true}, "", `volumes recover hub`},
		{"node gone, made up", Volume{Name: "etc", Claim: "a", Node: "hub", Path: "/etc", NodeGone: true}, "", `kubectl delete pvc -n shop a`},
		{"began anew elsewhere", Volume{Name: "pvc-9", Claim: "orphan", Node: "hub", Path: "pvc-9_shop_orphan"}, "", `new volume on hub.*move shop/orphan till`},
		{"waits beside old files", Volume{Node: "hub"}, "shop/orphan", `shop/orphan waits.*restore pvc-4`},
		{"waits after a deletion", Volume{Node: "hub"}, "shop/deleted", `^$`},
	} {
		l, v := shop(t), tt.volume
		if v.Namespace = "shop"; !filepath.IsAbs(v.Path) {
			v.Path = filepath.Join(l.Dirs[0], v.Path)
		}
		l.Volumes, l.Waiting = []Volume{v}, strings.Fields(tt.waiting)
		got := ""
		for _, p := range l.Problems() {
			got += p.Text + ": " + p.Advice
		}
		if !regexp.MustCompile(tt.want).MatchString(got) {
			t.Errorf("%s: problems %q; want %s", tt.name, got, tt.want)
		}
	}
}
