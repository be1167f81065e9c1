package kernel

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/linux/sysctl"
)

func needsOf(t *testing.T, text string) (*needs, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), needsFile)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return readNeeds(path)
}

func TestCheck(t *testing.T) {
	n, err := needsOf(t, `
required: {Cilium: [CONFIG_BTF]}
differences:
  - {options: [CONFIG_OOPS], argument: oops=panic}
  - {options: [CONFIG_OF_ANOTHER_TARGET], argument: nmi_watchdog=panic}
  - {options: [CONFIG_BTF], only: [armv7], why: no Cilium}
  - {options: [CONFIG_EXT4], only: [backports], why: renamed}
`)
	if err != nil {
		t.Fatal(err)
	}
	options, err := parseFragment("a", "CONFIG_EXT4=y # data\nCONFIG_NFS=m # volumes\nCONFIG_OOPS=y # x\nCONFIG_HPET=n # x\nCONFIG_CPUS=64 # x\n")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, config string
		target       target.Target
		kind         Kind
		missing      string
		outdated     []string
	}{
		{"built in or a module", "CONFIG_EXT4=m\nCONFIG_NFS=y\nCONFIG_BTF=y\nCONFIG_HPET=y\nCONFIG_CPUS=8192\n", target.AMD64, Debian, "", nil},
		{"lacking", "# CONFIG_EXT4 is not set\n# CONFIG_NFS is not set\n", target.AMD64, Debian, "a:1: CONFIG_EXT4 (data)\na:2: CONFIG_NFS (volumes)\ndebian.yaml: CONFIG_BTF (Cilium)", nil},
		{"one target may differ", "# CONFIG_EXT4 is not set\nCONFIG_NFS=m\n", target.ARMv7, Debian, "a:1: CONFIG_EXT4 (data)", nil},
		{"one kind may differ", "CONFIG_NFS=m\n", target.AMD64, Backports, "debian.yaml: CONFIG_BTF (Cilium)", nil},
		{"dropped by Linux", "CONFIG_EXT4=y\nCONFIG_BTF=y\n", target.AMD64, Debian, "", []string{"a:2: CONFIG_NFS is unknown: misspelt, renamed or dropped"}},
	} {
		arguments, outdated, err := n.check(options, tt.config, tt.target, tt.kind)
		missing := ""
		if err != nil {
			missing = err.Error()
		}
		if missing != tt.missing {
			t.Errorf("%s: missing %q; want %q", tt.name, missing, tt.missing)
		}
		if diff := cmp.Diff(tt.outdated, outdated); diff != "" {
			t.Errorf("%s: outdated (-want +got):\n%s", tt.name, diff)
		}
		if diff := cmp.Diff([]string{"oops=panic"}, arguments); diff != "" {
			t.Errorf("%s: arguments (-want +got):\n%s", tt.name, diff)
		}
	}
}

func TestReadNeedsRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"differences: [{options: [CONFIG_A]}]":              "needs argument, sysctl or why",
		"differences: [{options: [CONFIG_A], args: [x=1]}]": "field args not found",
	} {
		if _, err := needsOf(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", text, err, want)
		}
	}
}

// TestRealNeeds finds differences that name an option that nothing asks for, a kernel that does not exist, or a sysctl
// that init does not set.
func TestRealNeeds(t *testing.T) {
	n, err := readNeeds(filepath.Join(fragmentsDir, needsFile))
	if err != nil {
		t.Fatal(err)
	}
	var asked []string
	kernels := slices.Clone(kindNames)
	for _, target := range target.All {
		options, err := Fragments(fragmentsDir, target)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range options {
			asked = append(asked, o.Name)
		}
		kernels = append(kernels, target.Name)
	}
	for _, options := range n.Required {
		asked = append(asked, options...)
	}
	for _, d := range n.Differences {
		for _, name := range d.Options {
			if !slices.Contains(asked, name) {
				t.Errorf("nothing asks for %s", name)
			}
		}
		for _, name := range d.Only {
			if !slices.Contains(kernels, name) {
				t.Errorf("%v: only %s, which is none of %v", d.Options, name, kernels)
			}
		}
		if d.Sysctl != "" && !slices.ContainsFunc(sysctl.Compiled(), func(s sysctl.Setting) bool { return s.Key == d.Sysctl }) {
			t.Errorf("%v: init does not set %s", d.Options, d.Sysctl)
		}
	}
}
