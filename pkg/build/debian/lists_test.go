package debian

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// repository is the folder of a flat repository.
type repository struct {
	t    *testing.T
	dir  string
	date time.Time // of its Release file
}

// newRepository returns an empty repository, and the archive that it is the mirror of.
func newRepository(t *testing.T) (*repository, *Archive) {
	r := &repository{t: t, dir: t.TempDir(), date: time.Now().Add(-time.Hour)}
	return r, localArchive(t, http.FileServer(http.Dir(r.dir)), http.NotFoundHandler())
}

// publish replaces all that the repository has by one version of the package "tool". It returns the path of the package's file.
func (r *repository) publish(version string) string {
	t := r.t
	t.Helper()
	if err := os.RemoveAll(r.dir); err != nil {
		t.Fatal(err)
	}
	control := "Package: tool\nVersion: " + version + "\nArchitecture: all\nMaintainer: none <none@localhost>\nDescription: none\n"
	source, name := t.TempDir(), "tool_"+version+"_all.deb"
	writeFile(t, filepath.Join(source, "DEBIAN/control"), control)
	writeFile(t, filepath.Join(source, "version"), version)
	deb := filepath.Join(r.dir, name)
	writeFile(t, deb, "")
	if _, err := output(t.Context(), "dpkg-deb", "--nocheck", "--build", source, deb); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(deb)
	if err != nil {
		t.Fatal(err)
	}
	r.writeLists(".", "", record(control, name, data))
	return deb
}

// record returns a package's entry in a list.
func record(control, file string, data []byte) string {
	return fmt.Sprintf("%sFilename: %s\nSize: %d\nSHA256: %x\n\n", control, file, len(data), sha256.Sum256(data))
}

// writeLists writes a list of packages into a folder, and a Release file that begins with fields.
func (r *repository) writeLists(folder, fields, list string) {
	t := r.t
	t.Helper()
	r.date = r.date.Add(time.Minute)
	release := fields + fmt.Sprintf("Date: %s\nSHA256:\n %x %d Packages\n", r.date.UTC().Format(time.RFC1123), sha256.Sum256([]byte(list)), len(list))
	for name, text := range map[string]string{"Packages": list, "Release": release} {
		path := filepath.Join(r.dir, folder, name)
		writeFile(t, path, text)
		if err := os.Chtimes(path, r.date, r.date); err != nil { // apt asks whether it is modified
			t.Fatal(err)
		}
	}
}

func update(t *testing.T, a *Archive) {
	t.Helper()
	if err := a.update(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
}

func TestTreeAfterUpdate(t *testing.T) {
	r, a := newRepository(t)
	r.publish("1")
	update(t, a)
	r.publish("2")
	dir, pkgs, err := a.Tree(t.Context(), "tool")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(dir, "version")); string(got) != "2" || pkgs[0].Version != "2" {
		t.Errorf("Tree has version %q (%v), and names %s; want 2", got, err, pkgs[0].Version)
	}
}

func TestTreeOfLostFile(t *testing.T) {
	r, a := newRepository(t)
	if err := os.Remove(r.publish("1")); err != nil {
		t.Fatal(err)
	}
	update(t, a)
	if _, _, err := a.Tree(t.Context(), "tool"); err == nil || !strings.Contains(err.Error(), "tool_1_all.deb") {
		t.Errorf("Tree = %v; want an error that names the file", err)
	}
}

func TestWithSteadyLists(t *testing.T) {
	for _, tt := range []struct {
		updates, calls int
		fails          bool
	}{{0, 1, false}, {1, 2, false}, {3, 3, true}} {
		r, a := newRepository(t)
		calls := 0
		err := WithSteadyLists(t.Context(), func() error {
			if calls++; calls <= tt.updates {
				r.publish(fmt.Sprint(calls))
				update(t, a)
			}
			return nil
		}, a)
		if calls != tt.calls || (err != nil) != tt.fails {
			t.Errorf("with %d updates: %d calls, %v; want %d calls, and a failure: %t", tt.updates, calls, err, tt.calls, tt.fails)
		}
	}
}

// TestResolveBackport has a backport that works only with another one, as QEMU does with its BIOS.
func TestResolveBackport(t *testing.T) {
	r, a := newRepository(t)
	entry := func(name, version, relations string) string {
		control := "Package: " + name + "\nVersion: " + version + "\nArchitecture: all\n" + relations
		return record(control, name+"_"+version+"_all.deb", []byte(control))
	}
	r.writeLists(".", "", entry("qemu", "1", "Depends: bios\n")+entry("bios", "1", ""))
	r.writeLists("backports", "Codename: "+Backports+"\nNotAutomatic: yes\nButAutomaticUpgrades: yes\n",
		entry("qemu", "2", "Depends: bios\nBreaks: bios (<< 2)\n")+entry("bios", "2", ""))
	if err := a.configure(fmt.Sprintf("deb [trusted=yes] %s ./\ndeb [trusted=yes] %[1]s backports/\n", a.mirror)); err != nil {
		t.Fatal(err)
	}
	update(t, a)
	for name, want := range map[string]string{"qemu": "1", "qemu/" + Backports: "2"} {
		pkgs, err := a.Resolve(t.Context(), name)
		if err != nil || len(pkgs) != 2 || pkgs[0].Version != want || pkgs[1].Version != want {
			t.Errorf("Resolve(%s) = %v, %v; want bios and qemu in version %s", name, pkgs, err, want)
		}
	}
}
