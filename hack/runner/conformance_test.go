package runner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/conformance"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/child"
)

// TestConformance runs Kubernetes' conformance tests against a server and an agent with the default settings but for Traefik, and
// then its tests of NetworkPolicies.
func TestConformance(t *testing.T) {
	lane.Release(t, 90, lane.Native)
	suite, mirror := buildSuite(t)
	one, two := first("e2e-server", "10.88.0.151"), agent("e2e-agent", "10.88.0.152", "https://10.88.0.151:6443")
	// The suite creates Ingresses, for which Traefik would be installed. There is no image of it here, and the suite's next run
	// would wait for its pod.
	one.config = strings.Replace(one.config, "{", "{cluster: {disable: [traefik]}, ", 1)
	one.config, two.config = one.config+mirror, two.config+mirror
	f := newFleet(t, one, two)
	f.startAll()
	start, access := within(t, 5*time.Minute), t.TempDir()
	api, err := Access(start, f.machine(one.name), builtImage(t), access)
	must(t, err)
	waitReady(start, t, api, one.name, two.name)

	run := func(t *testing.T, labels string, parallel int) {
		report, err := filepath.Abs("../../out/conformance/" + filepath.Base(t.Name()))
		must(t, err)
		o := conformance.Options{Labels: labels, Focus: os.Getenv("CAIRN_FOCUS"), Parallel: parallel, Access: access, Report: report}
		if err := suite.Run(t.Context(), o, t.Output()); err != nil {
			t.Fatalf("%v; see %s", err, report)
		}
	}
	t.Run("kubernetes", func(t *testing.T) { run(t, "Conformance", 8) })
	t.Run("policies", func(t *testing.T) {
		ensureQueues(t, f.machine(one.name))
		ensureQueues(t, f.machine(two.name))
		run(t, "Feature: consistsOf NetworkPolicy", 4)
	})
}

// ensureQueues helps out if the build machine's kernel has no queues in nftables: it hides the three rules of netpol that need them,
// and adds the same rules by iptables. The verdicts are still Cairn's. TestVMLifecycle covers the real rules.
func ensureQueues(t *testing.T, m *Native) {
	if _, err := m.Run(t.Context(), "nft -c 'table inet probe { chain c { queue; }; }'"); err == nil {
		return
	}
	if _, err := exec.LookPath("iptables"); err != nil {
		t.Skip("needs a kernel with CONFIG_NFT_QUEUE, or the program iptables")
	}
	t.Logf("%s: the kernel lacks CONFIG_NFT_QUEUE, so iptables queues the packets", m.Name())
	does(t, m, "cat > /var/nft-filter", "#!/bin/sh\n"+`grep -v ' queue flags ' | /var/nft "$@"`)
	does(t, m, "cp /usr/sbin/nft /var && chmod +x /var/nft-filter && mount -o bind /var/nft-filter /usr/sbin/nft")
	for _, where := range []string{"FORWARD -i", "FORWARD -o", "INPUT -i"} {
		line := fmt.Sprintf("-t %d -n iptables -A %s cni0 -m conntrack --ctstate NEW -j NFQUEUE --queue-num 100 --queue-bypass", m.node.PID(), where)
		_, err := child.Output(exec.CommandContext(t.Context(), "nsenter", strings.Fields(line)...))
		must(t, err)
	}
}

// newWorkspace returns a workspace in the cache.
func newWorkspace(t *testing.T, name string, modules ...string) *thirdparty.Workspace {
	c, err := cache.Open("")
	must(t, err)
	w, err := thirdparty.New(t.Context(), "../..", filepath.Join(c.Dir(), name), modules...)
	must(t, err)
	return w
}

// buildSuite compiles Kubernetes' tests and serves their images. It also returns the configuration with which machines find those.
func buildSuite(t *testing.T) (suite *conformance.Suite, mirror string) {
	suite, err := conformance.Build(t.Context(), newWorkspace(t, "conformance"))
	must(t, err)
	archive, err := thirdparty.DebianArchive(t.Context())
	must(t, err)
	images, err := suite.Images(t.Context(), archive, filepath.Join(builtImage(t).Tree, "usr/share/cairn/images/pause.tar"))
	must(t, err)
	return suite, startMirror(t, conformance.Registry, images)
}
