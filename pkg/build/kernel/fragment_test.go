package kernel

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/target"
)

const fragmentsDir = "../../../kernel-config"

func TestParseFragment(t *testing.T) {
	got, err := parseFragment("x.config", `# about these options

CONFIG_A=y       # needed
CONFIG_B="a b"   # a string # with two marks
CONFIG_C=0x10    # a number
`)
	if err != nil {
		t.Fatal(err)
	}
	want := []Option{
		{"CONFIG_A", "y", "needed", "x.config:3"},
		{"CONFIG_B", `"a b"`, "a string # with two marks", "x.config:4"},
		{"CONFIG_C", "0x10", "a number", "x.config:5"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("options (-want +got):\n%s", diff)
	}
}

func TestParseFragmentRefuses(t *testing.T) {
	for line, want := range map[string]string{
		"CONFIG_A=y":                        "x.config:2: CONFIG_A has no reason",
		"CONFIG_A=y #":                      "x.config:2: CONFIG_A has no reason",
		"CONFIG_A=y# glued":                 "x.config:2: CONFIG_A has no reason",
		"A=y # no prefix":                   "x.config:2: must be CONFIG_NAME=value",
		"CONFIG_A # no value":               "x.config:2: must be CONFIG_NAME=value",
		"CONFIG_A= # no value":              "x.config:2: must be CONFIG_NAME=value",
		"select CONFIG_A=y # not a setting": "x.config:2: must be CONFIG_NAME=value",
	} {
		_, err := parseFragment("x.config", "\n"+line+"\n")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseFragment(%q) = %v; want %q", line, err, want)
		}
	}
}

func TestFragments(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"common.config": "CONFIG_A=y # one\n",
		"amd64.config":  "CONFIG_X86=y # PC\n",
		"arm64.config":  "CONFIG_ARM=y # board\n",
		"arm.config":    "CONFIG_A=n # not here\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	options, err := Fragments(dir, target.AMD64)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := merged(options), "CONFIG_X86=y\nCONFIG_A=y\n"; got != want {
		t.Errorf("fragments for amd64:\n%swant\n%s", got, want)
	}
	if options, err := Fragments(dir, target.ARM64); err != nil || merged(options) != "CONFIG_A=n\nCONFIG_ARM=y\n" {
		t.Errorf("fragments for arm64, whose family overrides a line: %v\n%s", err, merged(options))
	}
	if err := os.WriteFile(filepath.Join(dir, "other.config"), []byte("CONFIG_A=n # two\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Fragments(dir, target.AMD64); err == nil || !strings.Contains(err.Error(), "other.config:1: CONFIG_A is already at common.config:1") {
		t.Errorf("an option named twice: %v", err)
	}
}

// TestRealFragments holds the project's own fragments to the format: every
// option once and with its reason.
func TestRealFragments(t *testing.T) {
	for _, target := range target.All {
		if options, err := Fragments(fragmentsDir, target); err != nil || len(options) < 400 {
			t.Errorf("%s has %d options: %v", target.Name, len(options), err)
		}
	}
}

func TestLost(t *testing.T) {
	source := fstest.MapFS{
		"Kconfig":          {Data: []byte("config A\n\tbool\n")},
		"fs/Kconfig.debug": {Data: []byte("if A\nmenuconfig B\n\ttristate\nendif\n")},
		"README":           {Data: []byte("config GONE\n")},
	}
	for _, tt := range []struct {
		asked, config, change string
		lost                  bool
	}{
		{"CONFIG_A=y", "CONFIG_A=y", "", false},
		{`CONFIG_A="x"`, `CONFIG_A="x"`, "", false},
		{"CONFIG_A=n", "# CONFIG_A is not set", "", false},
		{"CONFIG_A=n", "", "", false},
		{"CONFIG_GONE=y", "", "n", false},
		{"CONFIG_A=n", "CONFIG_A=y", "y", false},
		{"CONFIG_B=n", "CONFIG_B=m", "m", false},
		{"CONFIG_B=m", "CONFIG_B=y", "y", false},
		{"CONFIG_A=y", "", "n", true},
		{"CONFIG_B=m", "# CONFIG_B is not set", "n", true},
		{"CONFIG_B=y", "CONFIG_B=m", "m", true},
		{"CONFIG_A=64", "CONFIG_A=8", "8", true},
	} {
		options, err := parseFragment("a", tt.asked+" # why\n")
		if err != nil {
			t.Fatal(err)
		}
		want := "[]"
		if tt.change != "" {
			want = "[a:1: " + tt.asked + " became " + tt.change + "]"
		}
		all := changes(options, tt.config)
		if err := lost(all, source); fmt.Sprint(all) != want || (err != nil) != tt.lost {
			t.Errorf("%s and %q: changes = %v, lost = %v; want %s, and a loss: %t", tt.asked, tt.config, all, err, want, tt.lost)
		}
	}
}

// TestBuiltKernelKeptFragments looks at the kernel that the cache holds for
// today's fragments.
func TestBuiltKernelKeptFragments(t *testing.T) {
	options, err := Fragments(fragmentsDir, target.AMD64)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cache.Open("")
	if err != nil {
		t.Fatal(err)
	}
	built, err := filepath.Glob(filepath.Join(c.Dir(), "kernel-*", "fragments"))
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, path := range built {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if string(text) != merged(options) {
			continue
		}
		config, err := os.ReadFile(filepath.Join(filepath.Dir(path), "config"))
		if err != nil {
			t.Fatal(err)
		}
		if all := changes(options, string(config)); len(all) > 0 {
			t.Errorf("%s: %v", filepath.Dir(path), all)
		}
		checked++
	}
	if checked == 0 {
		t.Skip("the cache holds no kernel of these fragments")
	}
}
