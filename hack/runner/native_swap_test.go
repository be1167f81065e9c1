package runner

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
)

// The modules of what takes the add-ons' place.
const (
	metalLB      = "go.universe.tf/metallb"
	csiDriver    = "github.com/spiffe/spiffe-csi"
	csiRegistrar = "github.com/kubernetes-csi/node-driver-registrar"
)

// TestNativeSwap puts programs of other projects in the place of the add-ons. MetalLB and the CSI driver come with their
// own manifests. Compiling them takes some minutes at first.
func TestNativeSwap(t *testing.T) {
	lane.Release(t, 12, lane.Native)
	w, images := buildOwn(t)
	mirror := startMirror(t, "quay.io", images)
	hub := fleetSpec{name: "hub", address: "10.88.0.161", config: podNetwork{backend: "none"}.config() + mirror}
	till := agent("till", "10.88.0.162", "https://10.88.0.161:6443")
	till.config += mirror
	f := newFleet(t, hub, till)
	f.startAll()
	s := &addonShop{f, f.machine("hub"), f.machine("till")}
	ctx := within(t, 5*time.Minute)
	api := f.access(ctx, t, "hub")
	s.install(t, "testdata/swap/network.yaml", "testdata/swap/dns.yaml")
	waitReady(ctx, t, api, "hub", "till")
	does(t, s.server, `kubectl create clusterrolebinding own --clusterrole cluster-admin --serviceaccount kube-system:default &&
		kubectl run client --image quay.io/own/dnsload:1 --overrides '{"spec": {"nodeName": "till"}}' --command /bin/busybox sleep 1d`)

	const exposeDNS = "kubectl -n kube-system expose deploy/coredns --port 53 --protocol UDP "
	t.Run("DNS beside a Deployment", func(t *testing.T) {
		does(t, s.server, exposeDNS+"--cluster-ip 10.43.0.11")
		shows(t, s.server, inPod("client", "nslookup kubernetes.default.svc.cluster.local 10.43.0.11"), `10\.43\.0\.1\b`)
		out := does(t, s.server, inPod("client", "/dnsload 10.43.0.10 10.43.0.11"))
		if t.Logf("the add-on, and a Deployment on the same node:\n%s", out); !strings.HasPrefix(out, "10.43.0.10: 0 of") {
			t.Error("want all queries answered")
		}
		t.Log(does(t, s.agent, `pod=$(pidof coredns); shim=$(awk '/PPid/ {print $2}' /proc/$pod/status)
			for p in $(ps | awk '/cairn-kube [d]ns/ {print $1}') $pod $shim; do grep -E '^(Name|RssAnon)' /proc/$p/status | xargs; done`))
	})

	s.maySwitch(t)
	s.restartServer(t, "coredns, metrics-server, servicelb, local-storage, network-policy, helm, traefik")
	does(t, s.server, `kubectl run web --image cairn.local/hello:1 --overrides '{"spec": {"nodeName": "hub"}}' &&
		kubectl expose pod web --type LoadBalancer --port 8080`)
	t.Run("DNS and pod network", func(t *testing.T) {
		answers(t, s.server, exposeDNS+"--name kube-dns --cluster-ip 10.43.0.10", "exposed")
		shows(t, s.agent, "ip address"+countLines("10.43.0.10"), "^0$")
		shows(t, s.server, inPod("client", "timeout 10 wget -qO- web:8080"), HelloText)
	})
	t.Run("MetalLB", func(t *testing.T) {
		s.install(t, sourceFile(t, w, metalLB, "config/manifests/metallb-native.yaml"), "testdata/swap/pool.yaml")
		shows(t, s.server, "kubectl get service web", ` 10\.88\.0\.165 `)
		serves(t, "10.88.0.165:8080")
	})
	t.Run("ingress", func(t *testing.T) {
		needTraefik(t)
		does(t, s.server, `kubectl -n kube-system run door --image quay.io/own/traefik:1 -- --providers.kubernetesingress &&
			kubectl -n kube-system expose pod door --type LoadBalancer --port 80 && kubectl create ingress web --rule '/*=web:8080'`)
		serves(t, "10.88.0.166")
	})
	t.Run("CSI driver", func(t *testing.T) {
		does(t, s.server, "kubectl create namespace spire && kubectl label namespace spire pod-security.kubernetes.io/enforce=privileged")
		does(t, s.agent, "mkdir -p /run/spire/agent-sockets && echo mounted > /run/spire/agent-sockets/proof")
		s.install(t, sourceFile(t, w, csiDriver, "example/config/spiffe-csi-driver.yaml"), "testdata/swap/volume.yaml")
		shows(t, s.server, inPod("reader", "cat /sockets/proof"), "^mounted$")
		does(t, s.server, "kubectl delete pod reader")
	})
	t.Run("they stay through a restart", func(t *testing.T) {
		const ask = "kubectl get services -A -o jsonpath='{..metadata.uid} {..metadata.resourceVersion}'"
		before := does(t, s.server, ask)
		does(t, s.server, "cairnctl restart control")
		showsHealthy(t, s.server)
		serves(t, "10.88.0.165:8080")
		if now := does(t, s.server, ask); now != before {
			t.Errorf("an add-on that is off changed a Service:\n%s\n%s", before, now)
		}
	})
}

// buildOwn compiles the programs, and returns an image own/NAME:1 of each.
func buildOwn(t *testing.T) (*thirdparty.Workspace, map[string]v1.Image) {
	const driver, driverVersion = csiDriver + "/cmd/spiffe-csi-driver", "@v0.2.13"
	const ndp = "github.com/mdlayher/ndp@v0.0.0-20200602162440-17ab9e3e5567" // MetalLB's own; it does not compile with Cairn's
	w := newWorkspace(t, "swap", metalLB+"@v0.16.2", ndp, csiDriver+driverVersion, csiRegistrar+"@v1.3.1-0.20261123145223-94d9281501c9")
	packages := []string{
		metalLB + "/controller", metalLB + "/speaker", csiRegistrar + "/cmd/csi-node-driver-registrar",
		"github.com/containernetworking/plugins/plugins/main/ptp", "./hack/runner/testdata/coredns", "./hack/runner/testdata/dnsload",
	}
	must(t, w.Compile(t.Context(), "build", append([]string{"-ldflags=-s -w"}, packages...)...))
	must(t, w.Install(t.Context(), driver+driverVersion)) // it needs an older CSI
	images := map[string]v1.Image{}
	for _, p := range append(packages, driver) {
		images["own/"+filepath.Base(p)+":1"] = imageOf(t, filepath.Join(w.Dir, filepath.Base(p)))
	}
	if path, err := traefik(); err == nil {
		images["own/traefik:1"] = imageOf(t, path)
	}
	return w, images
}

func sourceFile(t *testing.T, w *thirdparty.Workspace, module, name string) string {
	_, source, err := w.Module(t.Context(), module)
	must(t, err)
	return filepath.Join(source, name)
}

// install copies files into the server's manifests directory, with the names of the images that buildOwn makes.
func (s *addonShop) install(t *testing.T, files ...string) {
	image := regexp.MustCompile(`image: \S+\.io/\S+/([^:]+):[\w.]+\n`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		text = image.ReplaceAll(text, []byte("image: quay.io/own/$1:1\n"))
		must(t, os.WriteFile(filepath.Join(s.dir, "hub/var/lib/cairn/server/manifests", filepath.Base(file)), text, 0o644))
	}
}
