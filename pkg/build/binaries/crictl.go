package binaries

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

const (
	crictlUpstream = "sigs.k8s.io/cri-tools/cmd/crictl"
	crictlPlace    = "pkg/cmd/cairn-tools/crictl"
)

var packageMain = regexp.MustCompile(`(?m)^package main$`)

// addCrictl makes crictl a part of cairn-tools, with which it shares most of its code. As a file of its own it adds 10 MB to the
// compressed image. Go cannot import a command, so the go command gets its files under another package name. Nothing else in them changes.
func (t *tree) addCrictl(ctx context.Context, env []string) error {
	out, err := goOutput(ctx, t.repo, env, slices.Concat([]string{"list", "-json=Dir,GoFiles", "-tags", Tags}, t.flags, []string{crictlUpstream})...)
	if err != nil {
		return err
	}
	var upstream struct {
		Dir     string
		GoFiles []string
	}
	if err := json.Unmarshal([]byte(out), &upstream); err != nil {
		return fmt.Errorf("list %s: %w", crictlUpstream, err)
	}
	for _, name := range upstream.GoFiles {
		text, err := os.ReadFile(filepath.Join(upstream.Dir, name))
		if err != nil {
			return err
		}
		if err := t.put(crictlPlace+"/upstream-"+name, packageMain.ReplaceAll(text, []byte("package crictl"))); err != nil {
			return err
		}
	}
	return t.put(crictlPlace+"/link.go", []byte("package crictl\n\nfunc init() { Main = main }\n"))
}
