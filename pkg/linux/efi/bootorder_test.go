package efi

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var ours = Entry{
	Description: "Ours", File: `\A.EFI`,
	Partition: Partition{Number: 1, Start: 0x1000, Size: 0x40000, GUID: "01234567-89ab-4def-8123-456789abcdef"},
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stored returns the value of a variable with ours, after a change.
func stored(t testing.TB, change func(*Entry)) string {
	e := ours
	change(&e)
	data, err := e.encode()
	must(t, err)
	return string(data)
}

func unchanged(*Entry)     {}
func onOtherDisk(e *Entry) { e.Partition.GUID = "ffffffff-89ab-4def-8123-456789abcdef" }

func globals(variables map[string]string) map[string]string {
	files := map[string]string{}
	for name, value := range variables {
		files[name+"-"+global] = value
	}
	return files
}

func readGlobals(t *testing.T) map[string]string {
	paths, err := filepath.Glob(filepath.Join(dir, "*-"+global))
	must(t, err)
	variables := map[string]string{}
	for _, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), "-"+global)
		data, err := Read(name)
		must(t, err)
		variables[name] = string(data)
	}
	return variables
}

// wantNoWrite fails if do writes a variable that exists.
func wantNoWrite(t *testing.T, do func() error) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*"))
	must(t, err)
	long := time.Unix(1, 0)
	for _, path := range paths {
		must(t, os.Chtimes(path, long, long))
	}
	must(t, do())
	for _, path := range paths {
		if info, err := os.Stat(path); err != nil || !info.ModTime().Equal(long) {
			t.Errorf("%s was written again", filepath.Base(path))
		}
	}
}

func TestEntryFormat(t *testing.T) {
	want := "01000000" + "4000" + "4f007500720073000000" +
		"04012a00" + "01000000" + "0010000000000000" + "0000040000000000" + "67452301ab89ef4d8123456789abcdef" + "0202" +
		"04041200" + "5c0041002e004500460049000000" + "7fff0400"
	data := []byte(stored(t, unchanged))
	if got := hex.EncodeToString(data); got != want {
		t.Errorf("encode() = %s; want %s", got, want)
	}
	if got := decodeEntry(append(data, "optional data"...)); got != ours {
		t.Errorf("decodeEntry() = %+v; want %+v", got, ours)
	}
}

func TestRegister(t *testing.T) {
	type vars = map[string]string
	entry, stale := stored(t, unchanged), stored(t, onOtherDisk)
	renamed := stored(t, func(e *Entry) { e.Description, e.File = "UEFI OS", `\a.efi` })
	for name, c := range map[string]struct {
		place        Place
		before, want vars
	}{
		"no entries": {First, nil, vars{"Boot0000": entry, "BootOrder": "\x00\x00"}},
		"before the network": {Next, vars{"Boot0000": "PXE", "BootOrder": "\x00\x00"},
			vars{"Boot0000": "PXE", "Boot0001": entry, "BootOrder": "\x01\x00\x00\x00", "BootNext": "\x01\x00"}},
		"last, beside a hidden entry": {Last, vars{"BootOrder": "\x00\x00"}, vars{"Boot0001": entry, "BootOrder": "\x00\x00\x01\x00"}},
		"last keeps its place": {Last, vars{"Boot000A": entry, "BootOrder": "\x0a\x00\x00\x00"},
			vars{"Boot000A": entry, "BootOrder": "\x0a\x00\x00\x00"}},
		"after earlier installations": {First, vars{"Boot0002": stale, "Boot0003": stale, "BootOrder": "\x03\x00\x00\x00\x02\x00"},
			vars{"Boot0002": entry, "BootOrder": "\x02\x00\x00\x00"}},
		"renamed by the firmware": {First, vars{"Boot0004": renamed, "BootOrder": "\x00\x00\x04\x00"},
			vars{"Boot0004": renamed, "BootOrder": "\x04\x00\x00\x00"}},
		"switched off": {First, vars{"Boot0004": stored(t, func(e *Entry) { e.Inactive = true })}, vars{"Boot0004": entry, "BootOrder": "\x04\x00"}},
	} {
		t.Run(name, func(t *testing.T) {
			firmware(t, globals(c.before))
			must(t, ours.Register(c.place))
			wantNoWrite(t, func() error { return ours.Register(c.place) })
			if diff := cmp.Diff(c.want, readGlobals(t)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestRegisterOnce(t *testing.T) {
	firmware(t, nil)
	registers := func(e Entry, want bool, when string) {
		t.Helper()
		got, err := e.RegisterOnce(First)
		if exists := readGlobals(t)["Boot0000"] != ""; got != want || exists != want || err != nil {
			t.Errorf("%s, RegisterOnce() = %v, %v, and the entry exists: %v; want %v", when, got, err, exists, want)
		}
	}
	registers(ours, true, "at first")
	must(t, errors.Join(Write("Boot0000", nil), Write("BootOrder", nil)))
	registers(ours, false, "after the firmware has dropped the entry")
	other := ours
	onOtherDisk(&other)
	registers(other, true, "for another disk")
}

func TestRegisterRefused(t *testing.T) {
	firmware(t, globals(map[string]string{"BootOrder": "\x05\x00"}))
	refusing := filepath.Join(dir, "Boot0000-"+global)
	must(t, os.Symlink("missing/file", refusing))
	if _, err := ours.RegisterOnce(Next); err == nil {
		t.Fatal("RegisterOnce() = nil, though the entry cannot be written")
	}
	must(t, os.Remove(refusing))
	if diff := cmp.Diff(map[string]string{"BootOrder": "\x05\x00"}, readGlobals(t)); diff != "" {
		t.Error(diff)
	}
	must(t, os.WriteFile(refusing, nil, 0o600)) // what efivarfs keeps of a refused variable
	if again, err := ours.RegisterOnce(Next); !again || err != nil || readGlobals(t)["Boot0000"] != stored(t, unchanged) {
		t.Errorf("RegisterOnce() = %v, %v once there is room; want the entry", again, err)
	}
}

// EDK II starts a file from its menu by an entry that it deletes at once.
func TestPreferCurrentWithoutItsEntry(t *testing.T) {
	before := map[string]string{"BootCurrent": "\x07\x00", "BootOrder": "\x01\x00"}
	firmware(t, globals(before))
	if err := PreferCurrent(); !errors.Is(err, fs.ErrNotExist) || !cmp.Equal(before, readGlobals(t)) {
		t.Errorf("PreferCurrent() = %v, and leaves %q; want no change", err, readGlobals(t))
	}
}

func TestIsDownload(t *testing.T) {
	mac, disk, end := string(macNode.encode(make([]byte, 33))), string(partitionNode.encode(make([]byte, 38))), string(endNode.encode(nil))
	for path, want := range map[string]bool{mac + end: true, disk + end: false, mac + disk + end: false, end + mac: false, mac[:9]: false} {
		if got := IsDownload([]byte(path)); got != want {
			t.Errorf("IsDownload(%x) = %v", path, got)
		}
	}
}

func FuzzDecodeEntry(f *testing.F) {
	f.Add([]byte(stored(f, unchanged)))
	f.Fuzz(func(t *testing.T, data []byte) {
		e := decodeEntry(data)
		if again, err := e.encode(); err == nil && len(again) < 1<<16 && decodeEntry(again) != e {
			t.Errorf("%+v comes back as %+v", e, decodeEntry(again))
		}
	})
}
