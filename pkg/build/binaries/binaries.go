// Package binaries compiles the programs of a machine: our own, the upstream programs that go.mod lists as tools, and
// those that need a C compiler.
//
// Go's build cache decides what must be compiled anew. The same sources give the same bytes: no path and no time of the
// build machine gets into a program.
package binaries

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Tags are the build tags of every Go program of a node. All share them, so
// that packages are compiled once. With cairnimage, cairnctl leaves out client-go.
const Tags = "cairnimage providerless dockerless netgo osusergo urfave_cli_no_docs grpcnotrace no_openssl nosqlite3 libsqlite3"

// GoFlags is the GOFLAGS of every program of a node. build.sh sets the same for the tests, so that packages are compiled once.
// Making debugging information, which the linker would drop, takes a tenth of the compiler's time.
const GoFlags = "-buildvcs=false -trimpath -gcflags=all=-dwarf=false"

// Options say what to build and with what.
type Options struct {
	Repo    string        // root of the source tree; empty means the working directory
	Target  target.Target // the zero value means amd64
	Cache   *cache.Cache
	Archive *debian.Archive // of Target: libraries to link against, source of dqlite
	Version string          // released version; empty means the tree's own
	Change  Change          // in what the programs differ from the tree
	// Folder is where the programs go, below the cache's binaries; empty means
	// the target's name. The go command leaves alone what it linked there before, so builds
	// that alternate have one each.
	Folder string
}

func (o Options) withDefaults() Options {
	o.Repo = cmp.Or(o.Repo, ".")
	o.Target = cmp.Or(o.Target, target.AMD64)
	o.Version = cmp.Or(o.Version, release.Version)
	o.Folder = cmp.Or(o.Folder, o.Target.Name)
	return o
}

// program is one program of the root file system.
type program struct {
	path string // in the root file system, without a leading slash
	pkg  string // import path, or a folder of the source tree
}

// goPrograms need no C.
var goPrograms = []program{
	{"usr/sbin/init", "./init"},
	{"usr/bin/cairnd", "./pkg/cmd/cairnd"},
	{"usr/bin/cairnctl", "./pkg/cmd/cairnctl"},
	{"usr/bin/cairn-kube", "./pkg/cmd/cairn-kube"},
	{"usr/bin/cairn-tools", "./pkg/cmd/cairn-tools"},
	{"usr/bin/containerd-shim-runc-v2", "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2"},
	{"usr/libexec/cni/cairn-cni", "./pkg/cmd/cairn-cni"},
}

// cPrograms link C libraries, all of them statically.
var cPrograms = []program{
	{"usr/bin/cairn-store", "./pkg/cmd/cairn-store"},
	{"usr/bin/runc", "github.com/opencontainers/runc"},
}

// Packages returns the main packages of all that Build compiles, as the go command takes them.
func Packages() (packages []string) {
	for _, p := range slices.Concat(goPrograms, cPrograms) {
		packages = append(packages, p.pkg)
	}
	for _, c := range commands {
		packages = append(packages, c.pkg)
	}
	return packages
}

// Links are the further names of programs: path to target.
var Links = map[string]string{
	"usr/bin/kubectl": "cairn-tools",
	"usr/bin/helm":    "cairn-tools",
	"usr/bin/crictl":  "cairn-tools",
	"usr/bin/ctr":     "cairn-tools",

	"usr/libexec/cni/bridge":     "cairn-cni",
	"usr/libexec/cni/host-local": "cairn-cni",
	"usr/libexec/cni/portmap":    "cairn-cni",
	"usr/libexec/cni/bandwidth":  "cairn-cni",
	"usr/libexec/cni/tuning":     "cairn-cni",
}

// Set is what Build made.
type Set struct {
	// Files maps paths in the root file system, without a leading slash, to
	// programs on the build machine.
	Files map[string]string
	// Kubernetes is the Kubernetes version, such as "v1.36.4".
	Kubernetes string
	// Dqlite is the version of Debian's source package of dqlite.
	Dqlite string
}

// Build compiles all programs of a node.
func Build(ctx context.Context, o Options) (_ *Set, err error) {
	o = o.withDefaults()
	from, err := o.tree(ctx)
	if err != nil {
		return nil, err
	}
	versions, err := moduleVersions(ctx, from.mod)
	if err != nil {
		return nil, err
	}
	lib, err := libraries(ctx, o)
	if err != nil {
		return nil, err
	}
	flags := linkerFlags(o.Version, versions)
	s := &Set{Files: map[string]string{}, Kubernetes: versions[kubernetesModule], Dqlite: lib.version}

	plain := build{
		repo: o.Repo, dir: filepath.Join(from.out, "go"), env: append(o.Target.GoEnv(), "CGO_ENABLED=0"), flags: from.flags, ldflags: flags, tags: Tags,
	}
	if err := plain.run(ctx, "compile: Go programs", goPrograms, s); err != nil {
		return nil, err
	}
	if err := cgoBuild(o, from, lib, flags).run(ctx, "compile: programs with C libraries", cPrograms, s); err != nil {
		return nil, err
	}
	return s, nil
}

// cgoBuild is the build of programs that link C libraries.
func cgoBuild(o Options, from tree, lib cLibraries, ldflags []string) build {
	return build{
		repo:  o.Repo,
		dir:   filepath.Join(from.out, "cgo"),
		env:   append(o.Target.GoEnv(), lib.env...),
		flags: from.flags,
		// A build ID would depend on where the libraries lie.
		ldflags: slices.Concat(ldflags, []string{"-buildid=", "-linkmode=external", "-extldflags=-static"}),
		tags:    Tags + " seccomp",
	}
}

// build is one invocation of the go command.
type build struct {
	repo, dir string
	env       []string
	flags     []string // further ones of go build
	ldflags   []string
	tags      string
}

func (b build) run(ctx context.Context, name string, programs []program, s *Set) (err error) {
	step := progress.FromContext(ctx).Start(name)
	defer step.Done(&err)
	if err := os.MkdirAll(b.dir, 0o755); err != nil {
		return err
	}
	args := []string{"build", "-tags", b.tags, "-ldflags", strings.Join(b.ldflags, " "), "-o", b.dir + "/"}
	args = append(args, b.flags...)
	for _, p := range programs {
		args = append(args, p.pkg)
	}
	if err := goCommand(ctx, b.repo, b.env, args...); err != nil {
		return err
	}
	for _, p := range programs {
		s.Files[p.path] = filepath.Join(b.dir, path.Base(p.pkg))
	}
	return nil
}

// quickCompiler lets the compiler collect its garbage less often, which saves a sixth of its time. The outputs are the same.
var quickCompiler = []string{"GOGC=400", "GOMEMLIMIT=2GiB"}

// goCommand runs the go command in repo. Its error holds what go wrote.
func goCommand(ctx context.Context, repo string, env []string, args ...string) error {
	_, err := goOutput(ctx, repo, env, args...)
	return err
}

// goOutput is goCommand, and returns the standard output.
func goOutput(ctx context.Context, repo string, env []string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = repo
	cmd.Env = slices.Concat(quickCompiler, os.Environ(), []string{"GOFLAGS=" + GoFlags, "GOOS=linux"}, env)
	out, err := child.Output(cmd)
	return out, cmp.Or(ctx.Err(), err)
}
