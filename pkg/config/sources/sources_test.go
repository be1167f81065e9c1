package sources

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

func TestFind(t *testing.T) {
	const seed, Seed = System + "/seed/", System + "/seed/config.yaml"
	for _, tt := range []struct {
		files, read []string
		said        string // a part of the warnings and the error
	}{
		{[]string{Seed, seed + "README.TXT", seed + "._config.yaml", System + "/config.txt"}, []string{Seed}, ""},
		{[]string{seed + "config.yml"}, []string{seed + "config.yml"}, "give it that name"},
		{[]string{seed + "config.yaml.txt"}, []string{seed + "config.yaml.txt"}, "give it that name"},
		{[]string{System + "/user-data"}, []string{System + "/user-data"}, "give it that name"},
		{[]string{seed + "config.yaml.off"}, nil, "config.yaml.off is not read"},
		{[]string{Seed, seed + "a.yaml"}, []string{Seed}, "a.yaml is not read"},
		{[]string{seed + "a.yaml", seed + "b.yaml"}, []string{seed + "a.yaml"}, "several config files"},
		{[]string{Dir + "/b.yml", Dir + "/a.yaml", UserData, Owner, Seed}, []string{Seed, Owner, UserData, Dir + "/a.yaml", Dir + "/b.yml"}, ""},
		{[]string{Dir + "/A.YAML"}, []string{Dir + "/A.YAML"}, ""},
		{[]string{"/var/lib/cairn/config.yml"}, nil, "its name must be config.yaml"},
	} {
		root := t.TempDir()
		for _, name := range tt.files {
			if err := os.MkdirAll(filepath.Dir(root+name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(root+name, []byte("{}"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		all, said, err := Find(root, cmdline.Line{})
		if err != nil {
			said = append(said, err.Error())
		}
		var read []string
		for _, s := range all {
			if s.Name != config.CommandLineName {
				read = append(read, strings.TrimPrefix(s.Name, root))
			}
		}
		text := strings.Join(said, "\n")
		if strings.Join(read, " ") != strings.Join(tt.read, " ") || !strings.Contains(text, tt.said) || tt.said == "" && text != "" {
			t.Errorf("of %q: read %q and said %q; want %q and %q", tt.files, read, text, tt.read, tt.said)
		}
	}
}

func TestEncryptedMachineReadsNothingOutside(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{
		Unlocked: "tpm", SeedCopy + "/seed/config.yaml": "hostname: own",
		System + "/seed/config.yaml": "run_cmd: [steal]", System + "/user-data": "run_cmd: [steal]", System + "/seed/images/thief.tar": "",
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(root+name), 0o700), os.WriteFile(root+name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	all, warnings, err := Find(root, cmdline.Parse("run_cmd=steal cairn.password=thief"))
	if err != nil {
		t.Fatal(err)
	}
	if c := config.Salvage(all); c.Hostname != "own" || len(c.RunCmd) > 0 || c.Cairn.Password != "" {
		t.Errorf("the configuration is %+v; want only the hostname of the encrypted seed", c)
	}
	if len(warnings) != 3 || !strings.Contains(warnings[0], "obeys nothing outside") {
		t.Errorf("warnings = %q; want one for each file outside", warnings)
	}
}

func TestNextInAContainer(t *testing.T) {
	root := t.TempDir()
	boot(t, root, map[string]string{cmdline.Path: "hostname=host", ContainerLine: "hostname=till"})
	if all, _, err := Next(root); err != nil || config.Salvage(all).Hostname != "till" {
		t.Errorf("Next = %v, %v; want the container's command line", all, err)
	}
}
