package runner

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/conformance"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

// TestConformance runs Kubernetes' conformance tests against a server and an agent with the default settings.
func TestConformance(t *testing.T) {
	lane.Require(t, "conformance")
	ctx, built := t.Context(), builtImage(t)
	c, err := cache.Open("")
	must(t, err)
	suite, err := conformance.Build(ctx, "../..", filepath.Join(c.Dir(), "conformance"))
	must(t, err)
	archive, err := debian.Open(ctx, c, runtime.GOARCH)
	must(t, err)
	images, err := suite.Images(ctx, archive, filepath.Join(built.Tree, "usr/share/cairn/images/pause.tar"))
	must(t, err)
	mirror := startMirror(t, conformance.Registry, images)

	one, two := first("e2e-server", "10.88.0.151"), agent("e2e-agent", "10.88.0.152", "https://10.88.0.151:6443")
	one.config, two.config = one.config+mirror, two.config+mirror
	f := newFleet(t, one, two)
	f.startAll()
	start, access := within(t, 5*time.Minute), t.TempDir()
	api, err := Access(start, f.machine(one.name), built, access)
	must(t, err)
	waitReady(start, t, api, one.name, two.name)

	report, err := filepath.Abs("../../out/conformance")
	must(t, err)
	if err := suite.Run(ctx, os.Getenv("CAIRN_FOCUS"), access, report, t.Output()); err != nil {
		t.Fatalf("%v; see %s", err, report)
	}
}
