package binaries

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/progress"
)

// Workstations are the platforms, as GOOS/GOARCH, for which a release has cairnctl.
var Workstations = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"}

// Cairnctl compiles cairnctl for one of Workstations into the file out, an absolute path. Of o it needs only Repo and Version.
func Cairnctl(ctx context.Context, o Options, platform, out string) (err error) {
	defer progress.FromContext(ctx).Start("compile: cairnctl for " + platform).Done(&err)
	o = o.withDefaults()
	versions, err := moduleVersions(ctx, filepath.Join(o.Repo, "go.mod"))
	if err != nil {
		return err
	}
	system, arch, _ := strings.Cut(platform, "/")
	env := []string{"GOOS=" + system, "GOARCH=" + arch, "GOAMD64=v1", "GOARM64=v8.0", "CGO_ENABLED=0"}
	return goCommand(ctx, o.Repo, env, "build", "-tags", strings.Replace(Tags, "cairnimage ", "", 1),
		"-ldflags", strings.Join(linkerFlags(o.Version, versions), " "), "-o", out, "./pkg/cmd/cairnctl")
}
