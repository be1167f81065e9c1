package runner

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/problem"
)

// addonShop is a server and an agent with both address families. The shop's pod is on the agent.
type addonShop struct {
	*fleet
	server, agent *Native
}

// TestNativeAddons gives a new cluster one manifest that needs every add-on, tries each, and switches all off and on.
func TestNativeAddons(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	hub := fleetSpec{name: "hub", address: "10.88.0.81", address6: "fd00:88::81", config: podNetwork{backend: "vxlan", dual: true}.config()}
	till := agent("till", "10.88.0.82", "https://10.88.0.81:6443")
	mirror := startMirror(t, "docker.io", shopImages(t))
	hub.config, till.config, till.address6 = hub.config+mirror, till.config+mirror, "fd00:88::82"
	f := newFleet(t, hub, till)
	f.startAll()
	s := &addonShop{f, f.machine("hub"), f.machine("till")}
	ctx := within(t, 4*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "hub"), "hub", "till")
	shows(t, s.server, "kubectl get pods -A", "No resources found")
	if err := s.agent.node.Link().FirewallPort(10250); err != nil { // metrics must come through the tunnel
		t.Fatal(err)
	}
	begin := time.Now()
	does(t, s.server, "cat > "+manifests+"shop.yaml", shopManifest(t, "till"))
	serves(t, "10.88.0.81:8080", "10.88.0.82:8080", "[fd00:88::81]:8080")
	// They are deprecated, so that the node does not take them for its own at its next start.
	must(t, hostShell(fmt.Sprintf("nsenter -t %d -n sh -ec 'ip address add 10.88.0.83/24 dev eth0 preferred_lft 0; "+
		"ip address add fd00:88::83/64 dev eth0 nodad preferred_lft 0'", s.server.PID())))
	serves(t, "10.88.0.83:8080", "[fd00:88::83]:8080")
	shows(t, s.agent, "wget -qO- -T3 127.0.0.1:8080", HelloText)
	t.Logf("the shop serves %.1f s after its manifest came", time.Since(begin).Seconds())
	does(t, s.server, inPod("deploy/shop", "echo 12 rolls > /data/sold"))
	t.Run("ingress", func(t *testing.T) { s.testIngress(t, begin) })
	t.Run("registries", func(t *testing.T) { does(t, s.agent, "crictl pull docker.io/shop/hello:1") })
	t.Run("names", s.testNames)
	t.Run("load balancer", s.testLoadBalancer)
	t.Run("charts", s.testCharts)
	t.Run("manifests", s.testManifests)
	t.Run("metrics", func(t *testing.T) {
		shows(t, s.server, "kubectl top nodes", `(?s)hub +\d+m.*till +\d+m`)
		shows(t, s.server, "kubectl get --raw /apis/metrics.k8s.io", `"preferredVersion":\{"groupVersion":"metrics.k8s.io/v1beta1"`)
		shows(t, s.server, "kubectl get hpa shop", `cpu: \d+%`)
	})
	t.Run("names during restarts", s.testRestarts)
	t.Run("names after a power cut", s.testFirstQueries)
	t.Run("off and on", s.testSwitching)
	t.Run("volumes", s.testVolumes)
}

func serves(t *testing.T, addresses ...string) {
	t.Helper()
	for _, a := range addresses {
		if err := FetchPage(within(t, 2*time.Minute), "http://"+a); err != nil {
			t.Fatal(err)
		}
	}
}

// traefik is thirdparty.Traefik, once for all tests.
var traefik = sync.OnceValues(func() (string, error) { return thirdparty.Traefik(context.Background()) })

// traefikTag returns the tag of the image that the add-on pulls.
func traefikTag(t *testing.T) string {
	t.Helper()
	tag, err := thirdparty.TraefikTag("../../overlay")
	must(t, err)
	return tag
}

// needTraefik skips t on a developer's machine that cannot get Traefik. In CI it fails instead.
func needTraefik(t *testing.T) {
	t.Helper()
	_, err := traefik()
	if errors.Is(err, exec.ErrNotFound) && os.Getenv("CI") == "" {
		t.Skip("needs micromamba, or a static build of Traefik, on PATH")
	}
	must(t, err)
}

// shopImages returns the demonstration's image, and Traefik's if this machine can get that program.
func shopImages(t *testing.T) map[string]v1.Image {
	image, err := tarball.ImageFromPath(builtImage(t).Hello, nil)
	must(t, err)
	images := map[string]v1.Image{"shop/hello:1": image}
	if path, err := traefik(); err == nil {
		images["library/traefik:"+traefikTag(t)] = imageOf(t, path)
	}
	return images
}

// imageOf returns the demonstration's image with a static program in its root, which it starts.
func imageOf(t *testing.T, path string) v1.Image {
	image, err := thirdparty.ProgramImage(builtImage(t).Hello, path)
	must(t, err)
	return image
}

// startMirror serves images as a mirror of the registry host. The mirror has a CA of its own and wants a password. It returns the
// configuration for it, in k3s's file.
func startMirror(t *testing.T, host string, images map[string]v1.Image) string {
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != `se"cret` {
			w.Header().Set("WWW-Authenticate", `Basic realm="mirror"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		store.ServeHTTP(w, r)
	})}}
	server.StartTLS()
	t.Cleanup(server.Close)
	port := l.Addr().(*net.TCPAddr).Port
	for repository, image := range images {
		tag, err := name.NewTag(fmt.Sprintf("127.0.0.1:%d/hub/%s", port, repository))
		must(t, err)
		must(t, remote.Write(tag, image, remote.WithTransport(server.Client().Transport), remote.WithAuth(&authn.Basic{Username: "shop", Password: `se"cret`})))
	}
	return fmt.Sprintf(`run_cmd: ["echo 10.88.0.1 example.com >> /etc/hosts"]
write_files:
- {path: /etc/mirror.pem, content: %q}
- path: /etc/rancher/k3s/registries.yaml
  content: |
    mirrors: {%[3]s: {endpoint: ["example.com:%[2]d"], rewrite: {"(.*)": hub/$1}}}
    configs: {"example.com:%[2]d": {auth: {username: shop, password: 'se"cret'}, tls: {ca_file: /etc/mirror.pem}}}
`, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), port, host)
}

func (s *addonShop) testIngress(t *testing.T, begin time.Time) {
	const config = "apiVersion: helm.cattle.io/v1\nkind: HelmChartConfig\nmetadata: {name: traefik, namespace: kube-system}\nspec: {valuesContent: %q}"
	through := func(what, address string) {
		t.Run(what, func(t *testing.T) {
			needTraefik(t)
			serves(t, address)
			t.Logf("served %.1f s after the manifest came", time.Since(begin).Seconds())
		})
	}
	shows(t, s.server, "kubectl -n kube-system get service traefik", `10\.88\.0\.81.* 80:.*,443:`)
	through("Ingress", "10.88.0.81/index.html")
	does(t, s.server, "kubectl apply -f -", fmt.Sprintf(config, "prots: {}"))
	shows(t, s.server, "kubectl -n kube-system events --for helmchartconfig/traefik", "prots is unknown")
	does(t, s.server, "kubectl apply -f -", fmt.Sprintf(config, "providers: {kubernetesGateway: {enabled: true}}"))
	shows(t, s.server, "kubectl get gatewayclass traefik", "gateway-controller")
	shows(t, s.server, "kubectl -n kube-system get addon cairn-gateway-crds", "Applied")
	const head = "apiVersion: gateway.networking.k8s.io/v1\nmetadata: {name: shop}\n"
	does(t, s.server, "kubectl apply -f -", head+"kind: Gateway\nspec: {gatewayClassName: traefik, listeners: [{name: web, port: 8000, protocol: HTTP}]}",
		head+"kind: HTTPRoute\nspec: {parentRefs: [{name: shop}], rules: [{backendRefs: [{name: shop, port: 8080}]}]}")
	through("Gateway", "10.88.0.81/")
}

func (s *addonShop) testNames(t *testing.T) {
	resolves := func(name, want string) { t.Helper(); shows(t, s.server, inPod("deploy/shop", "nslookup "+name), want) }
	shows(t, s.server, inPod("deploy/shop", "wget -qO- shop:8080"), HelloText)
	resolves("kubernetes.default.svc.cluster.local fd43::a", `10\.43\.0\.1\b`)
	resolves("hub.", `10\.88\.0\.81`)
	does(t, s.server, "kubectl apply -f -", `apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
data:
  bad.override: frowrad . 1.1.1.1
  up.override: forward . 127.0.0.1:5354
  up.server: ".:5354 {\n bind 127.0.0.1\n loop\n hosts {\n 192.0.2.9 printer.example\n }\n}"`)
	resolves("printer.example.", `192\.0\.2\.9`)
	shows(t, s.server, "kubectl -n kube-system events --for configmap/coredns-custom", `bad\.override is left out.*frowrad`)
	shows(t, s.agent, "netstat -lun | awk '/:5354 / {print $4}' | sort | xargs", `^10\.43\.0\.10:5354 127\.0\.0\.1:5354 fd43::a:5354$`)
}

func (s *addonShop) testLoadBalancer(t *testing.T) {
	const expose = "kubectl expose deploy/shop --type LoadBalancer --target-port 8080 "
	does(t, s.server, expose+"--name ssh --port 22 && "+expose+"--name twin --port 8080 && "+
		expose+`--name local --port 81 --overrides '{"spec": {"externalTrafficPolicy": "Local"}}'`)
	shows(t, s.server, "kubectl events --for service/ssh", "ssh uses it")
	shows(t, s.server, "kubectl events --for service/twin", "taken by the Service default/shop")
	shows(t, s.server, "kubectl get service local", ` 10\.88\.0\.82 `)
	serves(t, "10.88.0.82:81")
	shows(t, s.server, "kubectl logs deploy/shop --tail 1", `10\.88\.0\.1\]`)
	showsProblem(t, s.server, problem.ServiceNotPublished, "Service default/ssh")
	does(t, s.server, "kubectl delete service ssh twin")
}

func (s *addonShop) testCharts(t *testing.T) {
	const prices = "kubectl get configmap prices -o jsonpath={.data}"
	shows(t, s.server, prices, `{"bread":"cheap","cake":"dear","rolls":"1,20"}`)
	// The record of an installation that a power cut has ended.
	does(t, s.server, "kubectl wait helmchart/prices --for condition=Deployed && kubectl label secret -l owner=helm --overwrite status=pending-install")
	does(t, s.server, "kubectl apply -f -", "apiVersion: helm.cattle.io/v1\nkind: HelmChartConfig\nmetadata: {name: prices}\nspec: {values: {cake: free}}")
	shows(t, s.server, prices, `"bread":"cheap","cake":"free"`)
	shows(t, s.server, "helm list", `prices\s+default\s+1\s.*deployed`)
	does(t, s.server, "kubectl apply -n kube-system -f -",
		"apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: prices}\nspec: {chart: /none, targetNamespace: default}")
	does(t, s.server, "kubectl -n kube-system wait helmchart/prices --for condition=Failed && kubectl -n kube-system delete helmchart prices && "+prices)
	does(t, s.server, "kubectl delete helmchart prices")
	showsError(t, s.server, prices, "NotFound")
}

func (s *addonShop) testManifests(t *testing.T) {
	object := func(name string) string {
		return "apiVersion: v1\nkind: ConfigMap\nmetadata: {labels: {file: a}, name: " + name + "}"
	}
	const write, list = "cat > " + manifests + "a.yaml", "kubectl get configmaps -l file -o jsonpath={..metadata.name}"
	does(t, s.server, write, object("one"), object("two"))
	shows(t, s.server, list, "^one two$")
	does(t, s.server, write, object("three"), "kind: [")
	shows(t, s.server, "kubectl -n kube-system get addon a", "Failed +document 2")
	shows(t, s.server, list, "^one two$")
	does(t, s.server, "cat > "+manifests+"b.yaml", object("one"), "kind: [")
	does(t, s.server, write, object("two, namespace: default")) // the same object by another reference
	shows(t, s.server, "kubectl -n kube-system get addon a", "not deleted while the addon b fails")
	shows(t, s.server, list, "^one two$")
	does(t, s.server, "rm "+manifests+"b.yaml")
	shows(t, s.server, "kubectl -n kube-system get addon a", "Applied")
	shows(t, s.server, list, "^two$")
}

// testRestarts counts the queries that a pod loses while its kubelet restarts and the only server loses its power.
func (s *addonShop) testRestarts(t *testing.T) {
	does(t, s.server, inPod("deploy/shop", `(until [ -e /data/stop ]; do
		nslookup -type=a -retry=1 shop.default.svc.cluster.local >/dev/null && echo answered || echo lost; usleep 5000; done) >/data/queries 2>&1 &`))
	does(t, s.agent, "cairnctl restart node")
	does(t, s.server, "cairnctl restart control")
	showsHealthy(t, s.server)
	s.restartServer(t, "")
	out := does(t, s.agent, "cd /var/lib/cairn/storage/*_default_sales && touch stop && sort queries | uniq -c")
	if t.Log(out); strings.Contains(out, "lost") || !strings.Contains(out, "answered") {
		t.Error("want all queries answered")
	}
}

// testFirstQueries cuts the power of a pod's own machine. Many programs end if their first query fails.
func (s *addonShop) testFirstQueries(t *testing.T) {
	does(t, s.server, "kubectl run early --image "+builtImage(t).HelloTag+` --overrides '{"spec": {"nodeName": "hub"}}' --command -- /bin/busybox sh -c '
		for i in $(seq 200); do nslookup -type=a -retry=1 shop.default.svc.cluster.local >/dev/null && echo answered || echo lost; done | uniq -c
		exec sleep 1d'`)
	shows(t, s.server, "kubectl logs early", "^200 answered$")
	s.restartServer(t, "")
	shows(t, s.server, "kubectl get pod early", `Running +1 `)
	if out := shows(t, s.server, "kubectl logs early", `\d+ (answered|lost)`); out != "200 answered" {
		t.Errorf("the pod's first queries: %s", out)
	}
}

func (s *addonShop) restartServer(t *testing.T, disable string) {
	t.Helper()
	does(t, s.server, "cat > /var/lib/cairn/config.d/off.yaml", "cairn: {cluster: {disable: ["+disable+"]}}")
	s.kill("hub")
	s.server = s.mustStart(s.specs["hub"])
	showsHealthy(t, s.server)
}

// maySwitch declares the restarts by which the machines follow a switch of add-ons.
func (s *addonShop) maySwitch(t *testing.T) {
	mayRestart(t, "hub", "node")
	mayRestart(t, "till", "node")
}

func (s *addonShop) testSwitching(t *testing.T) {
	s.maySwitch(t)
	s.restartServer(t, "coredns, metrics-server, servicelb, local-storage, network-policy, helm, traefik")
	shows(t, s.server, "kubectl get -A -o name services,deployments,storageclasses,ingressclasses,apiservices,clusterroles,addons | "+
		"grep -E '/cairn[:-]|traefik|kube-dns$|local-path|metrics' | grep -vE 'system:kube-dns|cairn:machine-(view|operate|admin)$' | xargs",
		"^addon.k3s.cattle.io/cairn-addons addon.k3s.cattle.io/cairn-gateway-crds addon.k3s.cattle.io/cairn-helm$")
	// The last two only name the kinds that still have objects.
	shows(t, s.server, "kubectl -n kube-system get addon cairn-helm cairn-gateway-crds", `(?s)helmchartconfigs\.helm.* httproutes\.gateway`)
	shows(t, s.server, "kubectl get service shop", "<pending>")
	for _, m := range []*Native{s.server, s.agent} {
		shows(t, m, "{ ps; ip address; nft list tables; }"+countLines("cairn-kube [d]ns|10[.]43.0.10|cairn-[d]ns|cairn-[p]olicies"), "^0$")
		showsHealthy(t, m)
	}
	s.restartServer(t, "")
	serves(t, "10.88.0.81:8080")
	shows(t, s.server, inPod("deploy/shop", "wget -qO- shop:8080"), HelloText)
	shows(t, s.server, "kubectl get ingressclasses,storageclasses", `(?s)traefik.*local-path \(default\)`)
}

func (s *addonShop) testVolumes(t *testing.T) {
	does(t, s.server, "kubectl delete pods -l app=shop")
	shows(t, s.server, inPod("deploy/shop", "cat /data/sold"), "^12 rolls$")
	shows(t, s.agent, "cairnctl volumes", `default +sales +0\.\d MiB +pvc-`)
	showsError(t, s.server, "kubectl --as system:node:hub --as-group system:nodes delete pv --all --dry-run=server", "only local volumes of its own")
	does(t, s.server, "echo '# closed' > "+manifests+"shop.yaml")
	shows(t, s.server, "kubectl -n kube-system get addon shop", "Applied .*PersistentVolumeClaim default/sales")
	does(t, s.server, "kubectl delete pvc sales")
	shows(t, s.server, "kubectl get pv", "No resources found")
	shows(t, s.agent, "ls /var/lib/cairn/storage", "^$")
}

// TestNativeVirtualIP cuts the power of the server that has the virtual IP.
func TestNativeVirtualIP(t *testing.T) {
	lane.Long(t, 1, lane.Native)
	const url, address = "https://10.88.0.84:6443", "10.88.0.89"
	specs := []fleetSpec{first("one", "10.88.0.84"), server("two", "10.88.0.85", url), server("three", "10.88.0.86", url)}
	for i := range specs {
		specs[i].config = strings.Replace(specs[i].config, "{", "{cluster: {virtual_ip: "+address+"}, ", 1)
	}
	f := newFleet(t, specs...)
	f.startAll()
	ctx := within(t, 5*time.Minute)
	c := f.access(ctx, t, "two")
	waitReady(ctx, t, c, "one", "two", "three")
	f.waitVoters(ctx, t, "two", "one", "two", "three")
	does(t, f.machine("two"), "kubectl run web --image "+builtImage(t).HelloTag+` --overrides '{"spec": {"nodeName": "two"}}' &&
		kubectl expose pod web --type LoadBalancer --port 8080`)
	serves(t, address+":8080")
	shows(t, f.machine("one"), "ip address", address)
	f.kill("one")
	begin := time.Now()
	shows(t, f.machine("three"), "kubectl --request-timeout 1s -s https://"+address+":6443 get --raw /livez/ping", "^ok$")
	serves(t, address+":8080")
	t.Logf("the API and the page are back after %.1f s", time.Since(begin).Seconds())
}
