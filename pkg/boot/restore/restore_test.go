package restore

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/layout"
)

const volume = layout.StateDir + "/storage/pvc-1_shop_db"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// staged returns a machine with old files and a staged restore.
func staged(t *testing.T, ready bool) (root string, p Plan) {
	root = t.TempDir()
	for file, content := range map[string]string{
		layout.StateDir + "/store/db": "old store", layout.StateDir + "/server/key": "old key", layout.StateDir + "/hostname": "own", volume + "/rows": "old rows",
		Dir + "/store/db": "new store", Dir + "/server/key": "new key", Dir + "/config/restored.yaml": "new config", Dir + "/store.db": "snapshot",
		StagedVolume(volume) + "/rows": "new rows",
	} {
		must(t, os.MkdirAll(filepath.Dir(root+file), 0o700))
		must(t, os.WriteFile(root+file, []byte(content), 0o600))
	}
	p = Plan{Ready: ready, Time: time.Unix(0, 0), Paths: []string{"store", "config/restored.yaml", "server"}, Volumes: []string{volume}}
	must(t, p.Save(root))
	return root, p
}

func boot(t *testing.T, root string) {
	t.Helper()
	p, err := Load(root)
	must(t, err)
	must(t, p.PlaceFiles(root))
	must(t, p.PlaceVolumes(root))
	must(t, p.Remove(root))
}

// files lists the contents of all files, each with its directory below layout.StateDir.
func files(t *testing.T, root string) (all []string) {
	must(t, filepath.WalkDir(root, func(file string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasSuffix(file, "/.trash/hours") {
			return err
		}
		data, err := os.ReadFile(file)
		place, _, _ := strings.Cut(strings.TrimPrefix(file, root+layout.StateDir+"/"), "/")
		if strings.Contains(file, "/.") {
			place = "hidden"
		}
		all = append(all, place+": "+string(data))
		return err
	}))
	slices.Sort(all)
	return all
}

// TestPowerCuts boots after each number of renames that an earlier boot may have done.
func TestPowerCuts(t *testing.T) {
	want := []string{
		"config: new config", "hidden: old rows", "hostname: own", "replaced: old key", "replaced: old store",
		"server: new key", "storage: new rows", "store: new store",
	}
	_, p := staged(t, true)
	renames := [][2]string{
		{layout.StateDir + "/store", p.Replaced() + "/store"}, {Dir + "/store", layout.StateDir + "/store"},
		{Dir + "/config/restored.yaml", layout.StateDir + "/config/restored.yaml"},
		{layout.StateDir + "/server", p.Replaced() + "/server"}, {Dir + "/server", layout.StateDir + "/server"},
		{volume, layout.StateDir + "/storage/.trash/1"}, {StagedVolume(volume), volume},
	}
	for done := range len(renames) + 1 {
		root, _ := staged(t, true)
		for _, r := range renames[:done] {
			must(t, move(root+r[0], root+r[1]))
		}
		boot(t, root)
		boot(t, root)
		if diff := cmp.Diff(want, files(t, root)); diff != "" {
			t.Errorf("a cut after %d renames (-want +got):\n%s", done, diff)
		}
	}
}

func TestCutWhileStaging(t *testing.T) {
	root, _ := staged(t, false)
	boot(t, root)
	if diff := cmp.Diff([]string{"hostname: own", "server: old key", "storage: old rows", "store: old store"}, files(t, root)); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
}

func TestDiskNotMounted(t *testing.T) {
	root, p := staged(t, true)
	must(t, os.RemoveAll(root+layout.StateDir+"/storage"))
	if err := p.PlaceVolumes(root); err == nil || !strings.Contains(err.Error(), "not mounted") {
		t.Errorf("PlaceVolumes() = %v; want an error about the disk", err)
	}
}
