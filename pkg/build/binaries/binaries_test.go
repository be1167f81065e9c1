package binaries

import (
	"bytes"
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

func TestLinkerFlags(t *testing.T) {
	flags := linkerFlags("1.2.3", map[string]string{kubernetesModule: "v1.36.4", containerdModule: "v2.3.7", crictlModule: "v1.36.0"})
	for _, want := range []string{
		"-X=github.com/cairn-os/cairn/pkg/upgrade/release.Version=1.2.3",
		"-X=k8s.io/component-base/version.gitVersion=v1.36.4",
		"-X=k8s.io/component-base/version.gitMajor=1",
		"-X=k8s.io/client-go/pkg/version.gitMinor=36",
		"-X=github.com/containerd/containerd/v2/version.Version=v2.3.7",
		"-X=sigs.k8s.io/cri-tools/pkg/version.Version=v1.36.0",
	} {
		if !slices.Contains(flags, want) {
			t.Errorf("no %s in %q", want, flags)
		}
	}
}

// TestPatchMustFit checks what stops a build whose dqlite is not the one that the patches are for.
func TestPatchMustFit(t *testing.T) {
	if _, err := exec.LookPath("patch"); err != nil {
		t.Skipf("cannot patch here: %v", err)
	}
	p := patch{"1.patch", "--- a/file\n+++ b/file\n@@ -1,3 +1,3 @@\n before\n-old\n+new\n after\n"}
	for _, tt := range []struct {
		name, source string
		fits         bool
	}{
		{"same source", "before\nold\nafter\n", true},
		{"other context", "changed\nold\nafter\n", false},
		{"upstream has the change", "before\nnew\nafter\n", false},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "file"), []byte(tt.source), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := p.apply(t.Context(), dir); (err == nil) != tt.fits {
			t.Errorf("%s: apply = %v; want it to fit: %t", tt.name, err, tt.fits)
		}
	}
}

func TestModuleVersions(t *testing.T) {
	versions, err := moduleVersions(t.Context(), "../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if versions[kubernetesModule] == "" {
		t.Errorf("no version of %s", kubernetesModule)
	}
}

func TestReplaceKubernetes(t *testing.T) {
	const mod = "replace (\n\tk8s.io/api => k8s.io/api v0.36.4\n)\n\nrequire (\n\tk8s.io/api v0.36.4\n\tk8s.io/kms v0.36.4 // indirect\n" +
		"\tk8s.io/streaming v0.36.4\n\tk8s.io/klog/v2 v2.140.0\n\tk8s.io/kubernetes v1.36.4\n\tk8s.io/x v0.36.40\n\tsigs.k8s.io/other v0.36.4\n)\n"
	const want = "replace (\n\tk8s.io/api => k8s.io/api v0.36.3\n)\n\nrequire (\n\tk8s.io/api v0.36.3\n\tk8s.io/kms v0.36.3 // indirect\n" +
		"\tk8s.io/streaming v0.36.3\n\tk8s.io/klog/v2 v2.140.0\n\tk8s.io/kubernetes v1.36.3\n\tk8s.io/x v0.36.40\n\tsigs.k8s.io/other v0.36.4\n)\n"
	if got, err := replaceKubernetes(mod, "v1.36.3"); got != want || err != nil {
		t.Errorf("replaceKubernetes = %q, %v; want %q", got, err, want)
	}
	for _, bad := range [][2]string{{mod, "1.36.3"}, {"module x\n", "v1.36.3"}} {
		if _, err := replaceKubernetes(bad[0], bad[1]); err == nil {
			t.Errorf("replaceKubernetes(%q, %q): no error", bad[0], bad[1])
		}
	}
}

// TestChangedFile adds a line that does not compile: the go command must see it,
// and only there.
func TestChangedFile(t *testing.T) {
	c, err := cache.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	o := Options{Repo: "../../..", Cache: c}.withDefaults()
	for _, text := range []string{"", "\nvar _ int = `no number`\n"} {
		o.Change = Change{File: "pkg/upgrade/release/release.go", Text: text}
		from, err := o.tree(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		args := append([]string{"build"}, from.flags...)
		err = goCommand(t.Context(), o.Repo, nil, append(args, "./pkg/upgrade/release")...)
		if failed := err != nil && strings.Contains(err.Error(), "no number"); failed != (text != "") {
			t.Errorf("with %q: %v", text, err)
		}
	}
}

// TestCNIPlugins calls cairn-cni by each of its links: the plugin of that name must answer.
func TestCNIPlugins(t *testing.T) {
	c, err := cache.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	o := Options{Repo: "../../..", Cache: c}.withDefaults()
	from, err := o.tree(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "cairn-cni")
	args := slices.Concat([]string{"build", "-tags", Tags, "-o", file}, from.flags, []string{"./pkg/cmd/cairn-cni"})
	if err := goCommand(t.Context(), o.Repo, []string{"CGO_ENABLED=0"}, args...); err != nil {
		t.Fatal(err)
	}
	for link, target := range Links {
		if target != "cairn-cni" {
			continue
		}
		out, err := (&exec.Cmd{Path: file, Args: []string{"/" + link}}).CombinedOutput()
		if want := "CNI " + filepath.Base(link) + " plugin"; err != nil || !strings.HasPrefix(string(out), want) {
			t.Errorf("%s: %v, %q; want %q", link, err, out, want)
		}
	}
}

func TestSourceTime(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "1767225600")
	got, err := SourceTime(t.Context(), "../../..")
	if want := time.Unix(1767225600, 0); err != nil || !got.Equal(want) {
		t.Errorf("SourceTime = %v, %v; want %v", got, err, want)
	}
	t.Setenv("SOURCE_DATE_EPOCH", "yesterday")
	if _, err := SourceTime(t.Context(), "../../.."); err == nil {
		t.Error("SourceTime takes a word for a number of seconds")
	}
	os.Unsetenv("SOURCE_DATE_EPOCH") // Setenv above restores it
	got, err = SourceTime(t.Context(), t.TempDir())
	if err != nil || got.Unix() != 0 {
		t.Errorf("SourceTime without history = %v, %v; want the epoch", got, err)
	}
}

// TestRuncTwice builds the program with the most C in it at two places: it is
// static, the same both times, and of the root file system's C library.
func TestRuncTwice(t *testing.T) {
	lane.Long(t, 2, lane.Unit)
	for _, tool := range []string{"apt-get", "autoreconf", "x86_64-linux-gnu-gcc", "dpkg-source"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("cannot compile C here: %v", err)
		}
	}
	c, err := cache.Open("")
	if err != nil {
		t.Fatal(err)
	}
	a, err := debian.Open(t.Context(), c, "amd64")
	if err != nil {
		t.Fatal(err)
	}
	var programs [][]byte
	for range 2 {
		o := Options{Repo: "../../..", Cache: c, Archive: a}.withDefaults()
		lib, err := libraries(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		b := cgoBuild(o, tree{}, lib, []string{"-s", "-w"})
		b.dir = t.TempDir()
		s := &Set{Files: map[string]string{}}
		if err := b.run(t.Context(), "compile: runc", cPrograms[1:], s); err != nil {
			t.Fatal(err)
		}
		data, err := os.ReadFile(filepath.Join(b.dir, "runc"))
		if err != nil {
			t.Fatal(err)
		}
		programs = append(programs, data)
	}
	if !bytes.Equal(programs[0], programs[1]) {
		t.Error("two builds of runc differ")
	}
	f, err := elf.NewFile(bytes.NewReader(programs[0]))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			t.Error("runc asks for a dynamic linker")
		}
	}
	path := filepath.Join(t.TempDir(), "runc")
	if err := os.WriteFile(path, programs[0], 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(path, "--version").CombinedOutput()
	if err != nil || !bytes.Contains(out, []byte("libseccomp: 2.6")) {
		t.Errorf("runc --version: %v; want libseccomp 2.6, the sysroot's\n%s", err, out)
	}
}

// With other flags than the image's, the tests would compile all of Kubernetes a second time.
func TestBuildScriptHasTheSameFlags(t *testing.T) {
	script, err := os.ReadFile("../../../build.sh")
	if err != nil {
		t.Fatal(err)
	}
	if want := `export GOFLAGS="` + GoFlags + `"`; !strings.Contains(string(script), want) {
		t.Errorf("build.sh lacks %s", want)
	}
}
