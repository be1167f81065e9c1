package runner

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/image"
)

// TestNativeFromFirstRelease takes a server and an agent of 0.1.0 to today's source, the server first, and both back.
func TestNativeFromFirstRelease(t *testing.T) {
	lane.Release(t, 20, lane.Native)
	const server, till, address = "old-shop", "old-till", "10.88.0.227"
	const url = "https://" + address + ":6443"
	built, older := builtImage(t), buildFirstRelease(t)
	r := newBridgeReleases(t, older, built)
	specs := []fleetSpec{first(server, address), agent(till, "10.88.0.228", url)}
	for i := range specs {
		specs[i].upgrades(t, older, fmt.Sprintf("upgrade: {source: %q}, health: {settle: 5s}", r.url))
	}
	f := newFleet(t, specs...)
	f.startAll()
	f.keepOn()
	m := f.at(server)
	oldKubeconfig := f.access(within(t, 5*time.Minute), t, server)
	waitReady(within(t, 5*time.Minute), t, oldKubeconfig, server, till)
	does(t, m, createSecret)
	does(t, m, "kubectl apply -f -", onClaim("sales", built.HelloTag, till))
	doesInPod(t, m, "deploy/sales", "echo sale-1 > /data/sales")
	token := strings.TrimSpace(does(t, m, "cairnctl token create --ttl 0"))
	whole := func() {
		t.Helper()
		waitReady(within(t, 5*time.Minute), t, oldKubeconfig, server, till)
		shows(t, m, readSecret, `^4711$`)
		shows(t, m, inPod("deploy/sales", "cat /data/sales"), `^sale-1$`)
	}

	for _, name := range []string{server, till} {
		upgradeTo(t, f.at(name), built.Release.Version)
		whole()
	}
	f.mustStart(fleetSpec{name: "old-new", address: "10.88.0.229", config: fmt.Sprintf("cairn: {server_url: %q, token: %q}\n", url, token)})
	waitReady(within(t, 5*time.Minute), t, oldKubeconfig, "old-new")
	for _, name := range []string{till, server} {
		rollBackTo(t, f.at(name), older.Release.Version)
		whole()
	}
}

// buildFirstRelease builds the programs of 0.1.0. It takes the builder from the commit that pinned dqlite: that of 0.1.0 takes whichever
// version Debian unstable has.
func buildFirstRelease(t *testing.T) *image.Output {
	t.Helper()
	dir := t.TempDir()
	const script = `git clone -q ../.. "$1" && cd "$1" && git checkout -q 6367ad5 && git checkout -q --no-overlay 2a3fc577 -- pkg/build images kernel-config &&
		go run -tags grpcnotrace ./pkg/build/mkimage image --version 0.1.0`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", dir).CombinedOutput(); err != nil {
		t.Fatalf("build 0.1.0: %v\n%s", err, out)
	}
	older, err := image.Load(filepath.Join(dir, "out/amd64"))
	must(t, err)
	return older
}
