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

	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/child"
)

// Suite is the compiled tests, with the programs of their images.
type Suite struct {
	dir    string // holds the programs
	source string // Kubernetes' source tree
}

// Build compiles the suite in a workspace. It takes a quarter of an hour at first.
func Build(ctx context.Context, w *thirdparty.Workspace) (*Suite, error) {
	version, source, err := w.Module(ctx, "k8s.io/kubernetes")
	if err != nil {
		return nil, err
	}
	linker := "-ldflags=-s -w " + strings.Join(binaries.KubernetesFlags(version), " ")
	if err := w.Compile(ctx, "test", linker, "-c", "-vet=off", "k8s.io/kubernetes/test/e2e"); err != nil {
		return nil, err
	}
	if err := w.Compile(ctx, "build", linker, "github.com/onsi/ginkgo/v2/ginkgo", "k8s.io/kubernetes/test/images/agnhost",
		"k8s.io/kubernetes/test/images/nonewprivs", "k8s.io/sample-apiserver", "go.etcd.io/etcd/server/v3"); err != nil {
		return nil, err
	}
	return &Suite{dir: w.Dir, source: source}, nil
}

// Options say which tests run, and where.
type Options struct {
	Labels   string // Ginkgo's label filter, such as "Conformance"
	Focus    string // a regular expression for the tests' names; empty: all
	Parallel int    // tests at a time
	Access   string // a folder with a kubeconfig and a kubectl
	Report   string // the folder that gets e2e.log and junit_01.xml
}

// Run runs tests, and returns an error if one fails or none is chosen. log gets the same as e2e.log.
func (s *Suite) Run(ctx context.Context, o Options, log io.Writer) error {
	if err := os.MkdirAll(o.Report, 0o755); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(o.Report, "e2e.log"))
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, filepath.Join(s.dir, "ginkgo"), fmt.Sprint("--procs=", o.Parallel), "--label-filter="+o.Labels, "--focus="+o.Focus,
		"--fail-on-empty", "--timeout=4h", "--no-color", "--silence-skips", filepath.Join(s.dir, "e2e.test"), "--", "--provider=skeleton",
		"--kubeconfig="+filepath.Join(o.Access, "kubeconfig"), "--kubectl-path="+filepath.Join(o.Access, "kubectl"), "--report-dir="+o.Report, "--disable-log-dump")
	cmd.Stdout = io.MultiWriter(file, log)
	cmd.Stderr = cmd.Stdout
	child.Bind(cmd)
	return errors.Join(cmd.Run(), file.Close())
}
