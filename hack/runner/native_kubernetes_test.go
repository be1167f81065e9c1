package runner

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/image"
)

// olderVersion is the version of the release that has the older Kubernetes.
const olderVersion = "0.0.9-dev"

// TestNativeKubernetesUpgrade takes a cluster from one minor version of Kubernetes to the next, and one server back: both
// versions serve the same data then. Building the older release takes a quarter of an hour at first.
func TestNativeKubernetesUpgrade(t *testing.T) {
	lane.Release(t, 35, lane.Native)
	built := builtImage(t)
	older := buildOlder(t)
	r := newBridgeReleases(t, older, built)
	f := newUpgradingFleet(t, older, fmt.Sprintf("upgrade: {source: %q}, health: {settle: 10s, deadline: 10m}", r.url))
	ctx := within(t, 40*time.Minute)
	f.runs(ctx, t, "shop-2", older)
	f.servers(ctx, t).testRollOut(ctx, t, f.machine("shop-1"), built.Release.Version)
	f.runs(ctx, t, "shop-2", built)

	f.run(ctx, t, "shop-2", "cairnctl rollback --reason 'a test'")
	awaitConfirmed(t, f.at("shop-2"), older.Release.Version, slot.A)
	f.runs(ctx, t, "shop-2", older)
	f.waitVoters(ctx, t, "shop-1", "shop-1", "shop-2", "shop-3")
	c := f.access(ctx, t, "shop-2")
	waitReady(ctx, t, c, "shop-1", "shop-2", "shop-3", "till-1", "till-2")
	waitPods(ctx, t, c, "budget", 4)
	deploySpread(ctx, t, c, "older", 5)
	waitPods(ctx, t, f.access(ctx, t, "shop-3"), "older", 5)
}

// buildOlder builds the last commit with the Kubernetes and the containerd of testdata/older-kubernetes.sh.
func buildOlder(t *testing.T) *image.Output {
	t.Helper()
	dir := t.TempDir()
	const script = `git clone -q ../.. "$1" && cd "$1" && sh hack/runner/testdata/older-kubernetes.sh "$2" &&
		go run -tags grpcnotrace ./pkg/build/mkimage image --version "$3"`
	build := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", dir, binaries.Tags, olderVersion)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the older release: %v\n%s", err, out)
	}
	older, err := image.Load(filepath.Join(dir, "out/amd64"))
	if err != nil {
		t.Fatal(err)
	}
	return older
}

// runs expects the apiserver and the kubelet of a server to be those of a release.
func (f *fleet) runs(ctx context.Context, t *testing.T, name string, o *image.Output) {
	t.Helper()
	c := f.access(ctx, t, name)
	err := poll(ctx, name+" runs "+o.Release.Kubernetes, func(ctx context.Context) (bool, error) {
		info, err := c.Discovery().ServerVersion()
		if err != nil {
			return false, err
		}
		node, err := c.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		kubelet := node.Status.NodeInfo.KubeletVersion
		return strings.HasPrefix(info.GitVersion, o.Release.Kubernetes) && info.EmulationMinor == info.Minor && kubelet == info.GitVersion,
			fmt.Errorf("apiserver %+v, kubelet %s", info, kubelet)
	})
	if err != nil {
		t.Fatal(err)
	}
}
