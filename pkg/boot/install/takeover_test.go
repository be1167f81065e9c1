package install

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config"
)

// k3osState returns a folder with files. A text that begins with "-> " makes a link.
func k3osState(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if target, link := strings.CutPrefix(text, "-> "); link {
			must(t, os.Symlink(target, path))
		} else {
			must(t, os.WriteFile(path, []byte(text), 0o644))
		}
	}
	return dir
}

func TestTakeover(t *testing.T) {
	const (
		own    = "k3os/system/config.yaml"
		withID = "hostname: till\nk3os: {k3s_args: [server, --with-node-id]}"
		agent  = "k3os: {server_url: 'https://10.0.0.1:6443', token: secret}"
	)
	type files = map[string]string
	for _, c := range []struct {
		name          string
		files         files
		seed, config  string
		host, refusal string
	}{
		{name: "generated name", files: files{k3osDir + "/hostname": "k3os-4711\n"}, host: "k3os-4711"},
		{name: "configured name", files: files{own: "hostname: till", k3osDir + "/hostname": "k3os-4711\n"}, seed: "hostname: drive", host: "till"},
		{name: "name against --config", files: files{own: "hostname: till"}, config: "hostname: other", host: "till"},
		{name: "agent", files: files{own: "hostname: till\n" + agent}, host: "till"},
		{name: "etcd", files: files{k3sDir + "/server/db/etcd/member/wal": "x"}, refusal: "in etcd"},
		{name: "volumes behind a link", files: files{k3sDir + "/storage": "-> /mnt/ssd"}, refusal: "/var/lib/rancher/k3s/storage is a symlink to /mnt/ssd"},
		{name: "link above them", files: files{k3osVar + "/lib/rancher": "-> /mnt/ssd"}, refusal: "/var/lib/rancher is a symlink"},
		{name: "seed makes a server an agent", seed: agent, refusal: "another role or server_url"},
		{name: "node ID", files: files{own: withID}, refusal: "give its present name"},
		{name: "node ID, and --config without a name", files: files{own: withID}, config: "cairn: {}", refusal: "give its present name"},
		{name: "node ID, and --config with its name", files: files{own: withID}, config: "hostname: till-5f1c9a0b", host: "till-5f1c9a0b"},
		{name: "seed with unique_name", seed: "cairn: {cluster: {unique_name: true}}", refusal: "would get a new name"},
		{name: "argument that Cairn refuses", files: files{own: "k3os: {k3s_args: [server, --docker]}"}, refusal: "would refuse the configuration"},
		{name: "no YAML", files: files{k3osDir + "/config.d/a.yaml": "{"}, refusal: "would refuse the configuration"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, o := newSystem(t), Options{Progress: func(string) {}}
			if c.seed != "" {
				s.seed = []byte(c.seed)
			}
			if c.config != "" {
				o.Config = []byte(c.config)
			}
			must(t, os.Mkdir(s.lastCopy(), 0o700))
			wantRefusal(t, s.copyState(t.Context(), sda, k3osState(t, c.files), o), c.refusal)
			if c.refusal != "" {
				if left, _ := os.ReadDir(s.takeovers); len(left) != 1 || !exists(s.lastCopy()) {
					t.Errorf("the USB drive has %v; want only the copy of the takeover before", left)
				}
				return
			}
			kept, err := config.ReadSource(s.copyOf(sda) + "/lib/cairn/config.d/takeover.yaml")
			must(t, err)
			if got := config.Salvage([]config.Source{kept}).Hostname; got != c.host {
				t.Errorf("hostname = %q; want %q", got, c.host)
			}
		})
	}
}

func TestTakeoverFiles(t *testing.T) {
	places := map[string]string{ // "": it is not kept
		k3sDir + "/storage/pvc-1/sales":           "lib/cairn/storage/pvc-1/sales",
		k3sDir + "/server/manifests/own.yaml":     "lib/cairn/server/manifests/own.yaml",
		k3sDir + "/server/manifests/coredns.yaml": "",
		"k3os/data/home/rancher/notes":            "home/rancher/notes",
		"k3os/data/srv/notes":                     "srv/notes",
		"k3os/data/shop/notes":                    "k3os/shop/notes",
		"k3os/data/var/lib/shop/db":               "lib/shop/db",
		"k3os/data/var/home/notes":                "k3os/var/home/notes",
		"k3os/data/var/log/messages":              "",
	}
	files, want := map[string]string{}, map[string]string{}
	for from, to := range places {
		if files[from] = from; to != "" {
			want[to] = from
		}
	}
	s, dir, o := newSystem(t), k3osState(t, files), Options{Progress: func(string) {}}
	small := Disk{Name: "sda", Size: startOf(partition.Data) + 100}
	if wantRefusal(t, s.copyState(t.Context(), small, dir, o), "the disk has room for"); exists(s.copyOf(small)) {
		t.Error("a copy that does not fit counts as complete")
	}
	must(t, s.copyState(t.Context(), sda, dir, o))
	must(t, os.RemoveAll(s.copyOf(sda)+"/lib/cairn/config.d"))
	must(t, filepath.WalkDir(s.copyOf(sda), func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name := strings.TrimPrefix(path, s.copyOf(sda)+"/")
		text, err := os.ReadFile(path)
		if string(text) != want[name] {
			t.Errorf("%s = %q; want %q", name, text, want[name])
		}
		delete(want, name)
		return err
	}))
	if len(want) > 0 {
		t.Errorf("missing: %v", want)
	}
}

func TestTakeoverKeepsFlannel(t *testing.T) {
	const hostGW = "k3os: {k3s_args: [server, --flannel-backend=host-gw]}"
	for _, c := range []struct{ name, own, config, want string }{
		{"k3s's default", "hostname: till", "", "vxlan"},
		{"named in a file that stays", hostGW, "", ""},
		{"named in a file that goes", hostGW, "hostname: till", "host-gw"},
		{"the owner chooses", "hostname: till", "cairn: {cluster: {flannel: wireguard}}", ""},
		{"an agent follows its server", "k3os: {server_url: 'https://10.0.0.1:6443', token: secret}", "", ""},
	} {
		s, o := newSystem(t), Options{Progress: func(string) {}}
		if c.config != "" {
			o.Config = []byte(c.config)
		}
		must(t, s.copyState(t.Context(), sda, k3osState(t, map[string]string{"k3os/system/config.yaml": c.own}), o))
		kept, err := config.ReadSource(s.copyOf(sda) + "/lib/cairn/config.d/takeover.yaml")
		must(t, err)
		if got := config.Salvage([]config.Source{kept}).Cairn.Cluster.Flannel; got != c.want {
			t.Errorf("%s: takeover.yaml names %q; want %q", c.name, got, c.want)
		}
	}
}

// TestWipeCopy keeps a second name of each file, by which it sees the file's blocks.
func TestWipeCopy(t *testing.T) {
	s, blocks, unfinished := newSystem(t), t.TempDir(), Disk{Name: "sdc", Size: sda.Size + 1}
	from := k3osState(t, map[string]string{k3sDir + "/storage/pvc-1/sales": "42 loaves"})
	for _, d := range []Disk{sda, unfinished} {
		must(t, s.copyState(t.Context(), d, from, Options{Progress: func(string) {}}))
	}
	must(t, errors.Join(os.Mkdir(s.lastCopy(), 0o700), os.WriteFile(s.lastCopy()+"/sales", []byte("of an earlier takeover"), 0o600),
		os.Link(s.lastCopy()+"/sales", blocks+"/earlier"), os.Link(s.copyOf(sda)+"/lib/cairn/storage/pvc-1/sales", blocks+"/sales")))
	must(t, s.WipeCopy(sda, func(string) {}))
	for _, name := range []string{"earlier", "sales"} {
		if data, err := os.ReadFile(filepath.Join(blocks, name)); err != nil || strings.Trim(string(data), "\x00") != "" {
			t.Errorf("the blocks of %s hold %q, %v; want zeros", name, data, err)
		}
	}
	if left, _ := os.ReadDir(s.takeovers); len(left) != 1 || !exists(s.copyOf(unfinished)) {
		t.Errorf("the USB drive has %v; want only the copy of the unfinished takeover", left)
	}
}
