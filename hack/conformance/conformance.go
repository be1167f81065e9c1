// Package conformance builds and runs Kubernetes' conformance tests (github.com/cncf/k8s-conformance), of the version that
// go.mod names. It needs no registry: it builds the tests' container images from Kubernetes' source and Debian's packages.
package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/child"
)

// Suite is the compiled tests, with the programs of their images.
type Suite struct {
	dir    string // holds the programs
	source string // Kubernetes' source tree
}

// Build compiles the suite into dir. It takes a quarter of an hour at first; repo is the root of Cairn's source tree.
func Build(ctx context.Context, repo, dir string) (*Suite, error) {
	// The tests need a few modules more than Cairn. They go into a copy of its go.mod.
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(repo, name))
		if err := errors.Join(err, os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name), text, 0o644)); err != nil {
			return nil, err
		}
	}
	module, err := output(ctx, "go", "-C", repo, "list", "-m", "-f", "{{.Version}} {{.Dir}}", "k8s.io/kubernetes")
	if err != nil {
		return nil, err
	}
	version, source, _ := strings.Cut(strings.TrimSpace(module), " ")
	linker := "-ldflags=-s -w " + strings.Join(binaries.KubernetesFlags(version), " ")
	for _, job := range [][]string{
		{"test", "-c", "-vet=off", "k8s.io/kubernetes/test/e2e"},
		{"build", "github.com/onsi/ginkgo/v2/ginkgo", "k8s.io/kubernetes/test/images/agnhost", "k8s.io/kubernetes/test/images/nonewprivs",
			"k8s.io/sample-apiserver", "go.etcd.io/etcd/server/v3"},
	} {
		flags := []string{"-C", repo, job[0], "-modfile", filepath.Join(dir, "go.mod"), "-mod=mod", "-trimpath", "-tags", binaries.Tags, linker, "-o", dir + "/"}
		if _, err := output(ctx, "go", append(flags, job[1:]...)...); err != nil {
			return nil, err
		}
	}
	return &Suite{dir: dir, source: source}, nil
}

// Run runs the conformance tests whose names match the regular expression focus, eight at a time. The folder access holds a
// kubeconfig and a kubectl. The folder report gets e2e.log and junit_01.xml; log gets the same as e2e.log.
func (s *Suite) Run(ctx context.Context, focus, access, report string, log io.Writer) error {
	if err := os.MkdirAll(report, 0o755); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(report, "e2e.log"))
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, filepath.Join(s.dir, "ginkgo"), "--procs=8", "--label-filter=Conformance", "--focus="+focus,
		"--fail-on-empty", "--timeout=4h", "--no-color", "--silence-skips", filepath.Join(s.dir, "e2e.test"), "--", "--provider=skeleton",
		"--kubeconfig="+filepath.Join(access, "kubeconfig"), "--kubectl-path="+filepath.Join(access, "kubectl"), "--report-dir="+report, "--disable-log-dump")
	cmd.Stdout = io.MultiWriter(file, log)
	cmd.Stderr = cmd.Stdout
	child.Bind(cmd)
	return errors.Join(cmd.Run(), file.Close())
}

// output runs a program. Its error holds what the program wrote to standard error.
func output(ctx context.Context, program string, args ...string) (string, error) {
	var complaints strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=0"), &complaints
	child.Bind(cmd)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, complaints.String())
	}
	return string(out), nil
}
