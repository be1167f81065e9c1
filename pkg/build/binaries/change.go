package binaries

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// Change is in what programs differ from what the source tree says, so that the
// update between the two can be measured. The tree is not touched.
type Change struct {
	Kubernetes string // another patch version in place of go.mod's, such as "v1.36.3"
	File       string // of the source tree, to which Text is added at the end
	Text       string
}

// tree is what the go command builds from, and where to.
type tree struct {
	repo    string
	out     string            // folder of the programs
	mod     string            // path of the go.mod that counts
	flags   []string          // of go build
	overlay map[string]string // from a path in repo to the file that the go command reads in its place
}

// tree returns the source tree with the upstream commands, and with the change that o asks for.
func (o Options) tree(ctx context.Context) (tree, error) {
	repo, err := filepath.Abs(o.Repo)
	if err != nil {
		return tree{}, err
	}
	t := tree{repo: repo, out: filepath.Join(o.Cache.Dir(), "binaries", o.Folder), mod: filepath.Join(repo, "go.mod"), overlay: map[string]string{}}
	if err := os.MkdirAll(t.out, 0o755); err != nil {
		return tree{}, err
	}
	if err := errors.Join(t.changeFile(o.Change), t.changeKubernetes(o.Change.Kubernetes)); err != nil {
		return tree{}, err
	}
	for _, c := range commands {
		if err := t.addCommand(ctx, o.Target.GoEnv(), c); err != nil {
			return tree{}, fmt.Errorf("add %s to %s: %w", c.pkg, c.program, err)
		}
	}
	return t, t.writeOverlay()
}

// changeFile adds the text of c to its file.
func (t *tree) changeFile(c Change) error {
	if c.File == "" {
		return nil
	}
	text, err := os.ReadFile(filepath.Join(t.repo, c.File))
	if err != nil {
		return err
	}
	return t.put(c.File, append(text, c.Text...))
}

// put has the go command read text as the file at path in the source tree, whether that exists or not.
func (t *tree) put(path string, text []byte) error {
	file := filepath.Join(t.out, "overlay", path)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	t.overlay[filepath.Join(t.repo, path)] = file
	return os.WriteFile(file, text, 0o644)
}

// writeOverlay tells the go command of all that was put; see -overlay in "go help build".
func (t *tree) writeOverlay() error {
	list, err := json.Marshal(map[string]map[string]string{"Replace": t.overlay})
	if err != nil {
		return err
	}
	file := filepath.Join(t.out, "overlay.json")
	t.flags = append(t.flags, "-overlay="+file)
	return os.WriteFile(file, list, 0o644)
}

// changeKubernetes writes a go.mod with another version of Kubernetes. The go
// command adds what go.sum lacks then, and checks it as for any new dependency.
func (t *tree) changeKubernetes(version string) error {
	if version == "" {
		return nil
	}
	text, err := os.ReadFile(t.mod)
	if err != nil {
		return err
	}
	sums, err := os.ReadFile(strings.TrimSuffix(t.mod, ".mod") + ".sum")
	if err != nil {
		return err
	}
	changed, err := replaceKubernetes(string(text), version)
	if err != nil {
		return err
	}
	t.mod = filepath.Join(t.out, "go.mod")
	t.flags = append(t.flags, "-mod=mod", "-modfile="+t.mod)
	return errors.Join(os.WriteFile(t.mod, []byte(changed), 0o644), os.WriteFile(filepath.Join(t.out, "go.sum"), sums, 0o644))
}

// Before returns the patch version before the one of Kubernetes that programs
// have; empty before the first.
func Before(ctx context.Context, o Options) (string, error) {
	o = o.withDefaults()
	versions, err := moduleVersions(ctx, filepath.Join(o.Repo, "go.mod"))
	if err != nil {
		return "", err
	}
	minor, patch, _ := strings.Cut(versions[kubernetesModule][len("v1."):], ".")
	n, err := strconv.Atoi(patch)
	if err != nil || n == 0 {
		return "", nil // a pre-release has none either
	}
	return fmt.Sprintf("v1.%s.%d", minor, n-1), nil
}

// replaceKubernetes puts a version into the text of a go.mod. The modules that
// Kubernetes stages have the same one with a 0 in front: v0.36.3 for v1.36.3.
func replaceKubernetes(mod, version string) (string, error) {
	_, old, found := strings.Cut(mod, "\t"+kubernetesModule+" v1.")
	if !found || !strings.HasPrefix(version, "v1.") {
		return "", fmt.Errorf("replace Kubernetes by %s: must be a version v1.x.y, and go.mod must require one", version)
	}
	same := regexp.MustCompile(`( v[01]\.)` + regexp.QuoteMeta(strings.Fields(old)[0]) + `(\s)`)
	var b strings.Builder
	for line := range strings.Lines(mod) {
		if strings.HasPrefix(strings.TrimSpace(line), "k8s.io/") {
			line = same.ReplaceAllString(line, "${1}"+version[len("v1."):]+"${2}")
		}
		b.WriteString(line)
	}
	return b.String(), nil
}
