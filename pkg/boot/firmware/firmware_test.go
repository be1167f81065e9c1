package firmware

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/layout"
)

// pi is the root directory of a machine.
type pi struct {
	*testing.T
	root string
}

func newPi(t *testing.T) pi {
	p := pi{t, t.TempDir()}
	p.put(model, "Raspberry Pi 4 Model B")
	p.put(layout.SystemMount+"/config.txt", Choice+"dtoverlay=mine\n")
	p.firmware(layout.SystemMount, "0000000")
	return p
}

func (p pi) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p pi) put(path, text string) {
	p.must(errors.Join(os.MkdirAll(filepath.Dir(p.root+path), 0o755), os.WriteFile(p.root+path, []byte(text), 0o644)))
}

func (p pi) read(name string) string {
	text, err := os.ReadFile(filepath.Join(p.root, layout.SystemMount, name))
	p.must(err)
	return string(text)
}

func (p pi) firmware(dir, id string) {
	for _, name := range []string{IDFile, "bootcode.bin", "start.elf", "u-boot.bin"} {
		p.put(dir+"/"+name, id)
	}
}

// boot starts the copy that a file chooses, and expects it to be whole and to have an ID.
func (p pi) boot(config, want string) *Card {
	p.Helper()
	prefix := ""
	if strings.Contains(p.read(config), "\nos_prefix=b-\n") {
		prefix = "b-"
	}
	if start, uBoot := p.read(prefix+"start.elf"), p.read(prefix+"u-boot.bin"); start != want || uBoot != want {
		p.Fatalf("%s starts %q and %q; want %s", config, start, uBoot, want)
	}
	p.put(uBootVersion, want+"-3\x00")
	c, err := Open(p.root)
	p.must(err)
	return c
}

func TestUpdates(t *testing.T) {
	p, old := newPi(t), "0000000"
	size := len(p.read("config.txt"))
	for _, id := range []string{"1111111", "2222222", "3333333"} {
		p.firmware(Dir, id)
		p.must(p.boot("config.txt", old).Update())
		if p.boot("config.txt", old).Confirm() == nil {
			t.Fatal("a firmware that has never started was confirmed")
		}
		p.must(p.boot("tryboot.txt", id).Confirm())
		if c := p.boot("config.txt", id); c.OnTrial() || c.Confirmed != id || c.Spare != old {
			t.Fatalf("after %s: %+v", id, c)
		}
		if config := p.read("config.txt"); len(config) != size || !strings.HasSuffix(config, "dtoverlay=mine\n") || p.read("bootcode.bin") != "0000000" {
			t.Fatalf("after %s: bootcode.bin is %s, and config.txt:\n%s", id, p.read("bootcode.bin"), config)
		}
		old = id
	}
}

func TestHalfAnUpdate(t *testing.T) {
	p := newPi(t)
	p.firmware(Dir, "1111111")
	p.must(p.boot("config.txt", "0000000").Update())
	p.firmware(Dir, "2222222")
	p.must(os.Symlink("nowhere", p.root+Dir+"/torn")) // between start.elf and u-boot.bin
	if p.boot("tryboot.txt", "1111111").Update() == nil {
		t.Fatal("the update did not fail")
	}
	if c, err := Open(p.root); err != nil || c.Confirm() == nil {
		t.Errorf("half a copy was confirmed: %+v, %v", c, err)
	}
	p.boot("config.txt", "0000000")
}

func TestRefusals(t *testing.T) {
	for file, want := range map[string]string{model: "not a Raspberry Pi", layout.SystemMount + "/config.txt": "were changed"} {
		p := newPi(t)
		p.put(file, "other")
		if _, err := Open(p.root); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with another %s: %v; want %q", file, err, want)
		}
	}
}
