package system

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/tang"
	"github.com/cairn-os/cairn/pkg/config"
)

func TestFirstData(t *testing.T) {
	idle := fstest.MapFS{
		"lost+found": {Mode: fs.ModeDir}, "lib/cairn/storage": {Mode: fs.ModeDir}, "run": {Mode: fs.ModeSymlink},
		"lib/cairn/machine-id": {}, "lib/cairn/ssh/dropbear_ed25519_host_key": {}, "lib/cairn/previous-logs/init.log": {},
	}
	for _, file := range []string{
		"", "lib/cairn/storage/pvc-1/sales", "lib/cairn/config.yaml", "lib/cairn/store/db", "lib/cairn/images/app.tar", "home/notes",
		"lost+found/#12", "lib/cairn/ssh-of-mine", "logbook",
	} {
		data := maps.Clone(idle)
		if file != "" {
			data[file] = &fstest.MapFile{}
		}
		if got, err := firstData(data); got != file || err != nil {
			t.Errorf("firstData() = %q, %v; want %q", got, err, file)
		}
	}
}

func TestCopySeed(t *testing.T) {
	system, inside := t.TempDir(), t.TempDir()
	files := fstest.MapFS{"user-data": {Data: []byte("seed")}, "seed/backup.key": {Data: []byte("key")}, "seed/images/app.tar": {Data: []byte("image")}}
	files["network-config"] = &fstest.MapFile{Data: []byte("wifi")}
	if err := os.CopyFS(system, files); err != nil {
		t.Fatal(err)
	}
	if err := copySeed(inside, system); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"seed/config.yaml": "seed", "seed/backup.key": "key", "seed/images/app.tar": "image", "network-config": "wifi"} {
		if got, err := os.ReadFile(filepath.Join(inside, name)); string(got) != want {
			t.Errorf("%s = %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestMustChangeWays(t *testing.T) {
	a, b := config.TangServer{URL: "http://a"}, config.TangServer{URL: "http://b"}
	has := func(boots *encryption.Boots, servers ...config.TangServer) encryption.State {
		s := encryption.State{TPM: boots}
		for _, server := range servers {
			s.Tang = append(s.Tang, tang.Binding{Server: tang.Server(server)})
		}
		return s
	}
	sealed, byTPM := &encryption.Boots{}, config.Encryption{TPM: true}
	byTang := func(servers ...config.TangServer) config.Encryption { return config.Encryption{Tang: servers} }
	for name, c := range map[string]struct {
		state      encryption.State
		config     config.Encryption
		unlockedBy string
		want       bool
	}{
		"the same TPM":               {has(sealed), byTPM, status.ByTPM, false},
		"the same servers":           {has(nil, a, b), byTang(a, b), status.ByTang, false},
		"damaged configuration":      {has(sealed, a), config.Encryption{}, status.ByTPM, false},
		"another server":             {has(nil, a), byTang(b), status.ByTang, true},
		"one server less":            {has(nil, a, b), byTang(b), status.ByTang, true},
		"Tang in the TPM's place":    {has(sealed, a), byTang(a), status.ByTPM, true},
		"a TPM that has not worked":  {has(sealed, a), byTPM, status.ByTang, false},
		"a TPM that has just worked": {has(sealed, a), byTPM, status.ByTPM, true},
	} {
		if got := mustChangeWays(c.state, c.config, c.unlockedBy); got != c.want {
			t.Errorf("%s: mustChangeWays() = %v; want %v", name, got, c.want)
		}
	}
}
