package binaries

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
)

const (
	ownModule  = "github.com/cairn-os/cairn"
	cniPlugins = "github.com/containernetworking/plugins/plugins"
)

// command is an upstream command that becomes a part of one of our programs, with which it shares most of its code. As files of their
// own, crictl adds 10 MB to the compressed image and the CNI plugins add 5 MB.
type command struct {
	program string // folder of the source tree; its package main declares the map upstream
	pkg     string // import path
}

var commands = []command{
	{"pkg/cmd/cairn-tools", "sigs.k8s.io/cri-tools/cmd/crictl"},
	{"pkg/cmd/cairn-cni", cniPlugins + "/main/bridge"},
	{"pkg/cmd/cairn-cni", cniPlugins + "/ipam/host-local"},
	{"pkg/cmd/cairn-cni", cniPlugins + "/meta/portmap"},
	{"pkg/cmd/cairn-cni", cniPlugins + "/meta/bandwidth"},
	{"pkg/cmd/cairn-cni", cniPlugins + "/meta/tuning"},
}

var packageMain = regexp.MustCompile(`(?m)^package main$`)

// addCommand enters the main function of c in its program's map, under the command's name. Go cannot import a command, so the go command
// gets its files under another package name. Nothing else in them changes.
func (t *tree) addCommand(ctx context.Context, env []string, c command) error {
	out, err := goOutput(ctx, t.repo, env, slices.Concat([]string{"list", "-find", "-json=Dir,GoFiles", "-tags", Tags}, t.flags, []string{c.pkg})...)
	if err != nil {
		return err
	}
	var source struct {
		Dir     string
		GoFiles []string
	}
	if err := json.Unmarshal([]byte(out), &source); err != nil {
		return fmt.Errorf("list its files: %w", err)
	}
	name := path.Base(c.pkg)
	place := path.Join(c.program, name)
	for _, file := range source.GoFiles {
		text, err := os.ReadFile(filepath.Join(source.Dir, file))
		if err != nil {
			return err
		}
		if err := t.put(path.Join(place, file), packageMain.ReplaceAll(text, []byte("package command"))); err != nil {
			return err
		}
	}
	if err := t.put(path.Join(place, "cairn-export.go"), []byte("package command\n\nfunc Main() { main() }\n")); err != nil {
		return err
	}
	const link = "package main\n\nimport command %q\n\nfunc init() { upstream[%q] = command.Main }\n"
	return t.put(place+".go", fmt.Appendf(nil, link, path.Join(ownModule, place), name))
}
