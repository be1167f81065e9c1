package runner

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cairn-os/cairn/hack/lane"
)

// farRegistry is a registry behind an uplink that can fail. Its repository "private" needs a login.
type farRegistry struct {
	host   string // as machines reach it
	store  http.Handler
	inside *httptest.Server // for pushes
	silent atomic.Bool      // requests get no answer
	close  func() error     // connections are refused

	mu        sync.Mutex
	downloads map[string]int // by the last part of the path
}

func newFarRegistry(t *testing.T) *farRegistry {
	o := &farRegistry{store: registry.New(registry.Logger(log.New(io.Discard, "", 0))), downloads: map[string]int{}}
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	server := &http.Server{Handler: o}
	go server.Serve(l) // until it is closed
	o.host, o.inside, o.close = fmt.Sprint("10.88.0.1:", l.Addr().(*net.TCPAddr).Port), httptest.NewServer(o.store), server.Close
	t.Cleanup(func() { o.inside.Close(); server.Close() })
	return o
}

func (o *farRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if o.silent.Load() {
		<-r.Context().Done()
		return
	}
	if _, password, _ := r.BasicAuth(); strings.HasPrefix(r.URL.Path, "/v2/private/") && password != "sesame" {
		w.Header().Set("WWW-Authenticate", `Basic realm="head office"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	if r.Method == http.MethodGet {
		o.mu.Lock()
		o.downloads[r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]]++
		o.mu.Unlock()
	}
	o.store.ServeHTTP(w, r)
}

// push publishes a new image, and returns its digest and that of its own layer.
func (o *farRegistry) push(t *testing.T, tag string) (image, layer string) {
	t.Helper()
	made, own := helloWithLayer(t)
	ref, err := name.NewTag(o.inside.Listener.Addr().String() + "/" + tag)
	must(t, err)
	must(t, remote.Write(ref, made))
	sum, err := made.Digest()
	must(t, err)
	return sum.String(), own
}

// helloWithLayer returns the demonstration's image with a layer that no machine has, and that layer's digest.
func helloWithLayer(t *testing.T) (v1.Image, string) {
	t.Helper()
	hello, err := tarball.ImageFromPath(builtImage(t).Hello, nil)
	must(t, err)
	layer, err := random.Layer(20<<10, types.DockerLayer)
	must(t, err)
	image, err := mutate.AppendLayers(hello, layer)
	must(t, err)
	sum, err := layer.Digest()
	must(t, err)
	return image, sum.String()
}

// movable returns a Deployment whose pod runs on the node with the label "runs".
func movable(namespace, name, image, more string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[2]s, namespace: %[1]s}
spec: {selector: {matchLabels: {app: %[2]s}},
  template: {metadata: {labels: {app: %[2]s}}, spec: {nodeSelector: {runs: here}, terminationGracePeriodSeconds: 1,
    containers: [{name: app, image: %[3]q}], %[4]s}}}`, namespace, name, image, more)
}

// TestNativeImagesOutliveServer loses the uplink, and then the only machine that has run the shop's pods. That one has also made the
// operator's kubeconfig.
func TestNativeImagesOutliveServer(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	const url, virtual = "https://10.88.0.32:6443", "10.88.0.37"
	office := newFarRegistry(t)
	latest, layer := office.push(t, "till:latest")
	pinned, _ := office.push(t, "scale:1")
	office.push(t, "private:1")
	var archive bytes.Buffer
	fromFile, _ := helloWithLayer(t)
	fileTag, err := name.NewTag(office.host + "/file:1")
	must(t, err)
	must(t, tarball.Write(fileTag, fromFile, &archive))

	specs := []fleetSpec{first("cellar-1", "10.88.0.32"), server("cellar-2", "10.88.0.33", url), server("cellar-3", "10.88.0.34", url), agent("counter", "10.88.0.35", url)}
	for i := range specs {
		settings := fmt.Sprintf(`{registries: {mirrors: {%q: {endpoint: ["http://%[1]s"]}}}, `, office.host)
		if specs[i].name != "counter" {
			settings += "cluster: {virtual_ip: " + virtual + ", disable: [traefik, metrics-server]}, "
		}
		specs[i].config = strings.Replace(specs[i].config, "{", settings, 1)
	}
	specs[0].files = map[string][]byte{"/var/lib/cairn/images/file.tar": archive.Bytes()}
	f, ctx := newFleet(t, specs...), within(t, 20*time.Minute)
	f.startAll()
	waitReady(ctx, t, f.access(ctx, t, "cellar-1"), "cellar-1", "cellar-2", "cellar-3", "counter")
	doomed, hub, counter := f.at("cellar-1"), f.at("cellar-2"), f.at("counter")
	shows(t, doomed, "kubectl get serviceaccounts", "default")
	does(t, doomed, "kubectl label node cellar-1 runs=here && kubectl create namespace guest && "+
		"kubectl create secret docker-registry login --docker-username shop --docker-password sesame --docker-server "+office.host)
	does(t, doomed, "kubectl apply -f -", movable("default", "latest", office.host+"/till", ""), movable("default", "digest", office.host+"/scale@"+pinned, ""),
		movable("default", "private", office.host+"/private:1", "imagePullSecrets: [{name: login}]"), movable("default", "file", office.host+"/file:1", ""))
	for _, server := range []host{hub, f.at("cellar-3")} {
		shows(t, server, "ctr -n cairn-cache images list -q 2>/dev/null"+countLines(":"), "^4$")
	}
	office.mu.Lock()
	if n := office.downloads[layer]; n > 2 {
		t.Errorf("a layer was downloaded %d times; want at most once for its pod, and once for all servers", n)
	}
	office.mu.Unlock()
	f.waitVoters(ctx, t, "cellar-1", "cellar-1", "cellar-2", "cellar-3")
	does(t, counter, "cat > /tmp/ana", answers(t, doomed, "cairnctl kubeconfig --user ana --group cairn:admins 2>/dev/null", "server: https://"+virtual+":6443"))
	does(t, hub, "kubectl label node counter runs=here")

	office.silent.Store(true)
	f.kill("cellar-1")
	died := time.Now()
	for _, choice := range []string{"", "--context cairn-cellar-3"} {
		shows(t, counter, "kubectl --kubeconfig /tmp/ana --request-timeout 5s "+choice+" get nodes", "cellar-2")
	}
	const running = "kubectl get pods --field-selector spec.nodeName=counter,status.phase=Running"
	shows(t, hub, running+countLines("Running"), "^4$")
	t.Logf("the pods run on the agent %v after the death", time.Since(died).Round(time.Second))
	const replace = "kubectl delete pods -l app=latest --field-selector spec.nodeName=counter"
	const imageID = running + " -l app=latest -o jsonpath={.items[*].status.containerStatuses[0].imageID}"
	shows(t, hub, imageID, latest+"$")

	t.Run("the registry decides while it answers", func(t *testing.T) {
		newer, _ := office.push(t, "till:latest")
		office.silent.Store(false)
		does(t, hub, replace)
		shows(t, hub, imageID, newer+"$")
		shows(t, hub, "ctr -n cairn-cache images list", newer)
	})
	t.Run("the registry refuses connections", func(t *testing.T) {
		must(t, office.close())
		does(t, hub, replace)
		shows(t, hub, imageID, "sha256")
		fails(t, counter, "crictl pull "+office.host+"/private:1", "refused") // for no pod
		does(t, hub, "kubectl apply -f -", movable("guest", "private", office.host+"/private:1", ""))
		shows(t, hub, "kubectl -n guest get pods", "ErrImagePull|ImagePullBackOff")
	})
}
