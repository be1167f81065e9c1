package imagecache

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/core/metadata"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"
	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/hack/ctrexport"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/airgap"
	"github.com/cairn-os/cairn/pkg/problem"
)

const amd64, arm64 = "linux/amd64", "linux/arm64"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shop is two servers and a registry, whose repository "private" needs a login.
type shop struct {
	t      *testing.T
	host   string       // the registry's
	status atomic.Int32 // if not 0, the registry's answer to everything
	blobs  atomic.Int32 // how many it has sent
	client *fake.Clientset
	pods   cache.Indexer
	nodes  cache.Indexer
	a, b   *machine
	now    time.Time
}

// machine is a server with containerd's own stores.
type machine struct {
	*Cache
	db   *metadata.DB
	free int64 // bytes, of a disk of 100 MiB
}

func newShop(t *testing.T) *shop {
	s := &shop{t: t, client: fake.NewClientset(), now: time.Now()}
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	outside := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		pusher := strings.Contains(r.UserAgent(), "go-containerregistry")
		switch {
		case pusher:
			store.ServeHTTP(w, r)
		case s.status.Load() != 0:
			w.WriteHeader(int(s.status.Load()))
		case strings.HasPrefix(r.URL.Path, "/v2/private/") && password != "sesame":
			w.Header().Set("WWW-Authenticate", `Basic realm="shop"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			if strings.Contains(r.URL.Path, "/blobs/") {
				s.blobs.Add(1)
			}
			store.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(outside.Close)
	s.host = outside.Listener.Addr().String()
	shared := informers.NewSharedInformerFactory(s.client, 0)
	s.pods, s.nodes = shared.Core().V1().Pods().Informer().GetIndexer(), shared.Core().V1().Nodes().Informer().GetIndexer()
	s.a, s.b = s.newMachine("a", shared), s.newMachine("b", shared)
	for _, m := range []*machine{s.a, s.b} {
		servers := s.seenBy(Caller{Node: m.Node, IsServer: true})
		m.Servers = func() (Servers, error) { return servers, nil }
		s.addNode(m.Node, "amd64")
	}
	return s
}

func (s *shop) newMachine(node string, shared informers.SharedInformerFactory) *machine {
	dir := s.t.TempDir()
	blobs, err := local.NewStore(dir)
	must(s.t, err)
	bolt, err := bbolt.Open(filepath.Join(dir, "meta.db"), 0o600, &bbolt.Options{NoSync: true})
	must(s.t, err)
	s.t.Cleanup(func() { bolt.Close() })
	m := &machine{db: metadata.NewDB(bolt, blobs, nil), free: 90 << 20}
	must(s.t, m.db.Init(s.t.Context()))
	m.Cache = &Cache{
		Node: node, Store: Store{m.db.ContentStore(), metadata.NewImageStore(m.db), metadata.NewLeaseManager(m.db)},
		Disk: func() (airgap.Disk, error) {
			return airgap.Disk{Size: airgap.Space{Bytes: 100 << 20}, Free: airgap.Space{Bytes: m.free}}, nil
		},
		Registries: func() Registries { return Registries{HostsDir: dir} }, Log: slog.New(slog.DiscardHandler),
	}
	m.Watch(shared)
	return m
}

// seenBy returns the servers as a node reaches them.
func (s *shop) seenBy(who Caller) Servers {
	all := Servers{TLS: &tls.Config{RootCAs: x509.NewCertPool()}}
	for _, m := range []*machine{s.a, s.b} {
		port := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { m.Serve(w, r, who) }))
		s.t.Cleanup(port.Close)
		all.TLS.RootCAs.AddCert(port.Certificate())
		all.Addresses = append(all.Addresses, port.Listener.Addr().String())
	}
	return all
}

func (s *shop) addNode(name, architecture string) {
	must(s.t, s.nodes.Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{Architecture: architecture}}}))
}

// push publishes a new image with one layer for each of three architectures, and returns its name and its digest.
func (s *shop) push(tag string) (image, sum string) {
	var index v1.ImageIndex = empty.Index
	for _, architecture := range []string{"amd64", "arm64", "s390x"} {
		one, err := random.Image(64<<10, 1)
		must(s.t, err)
		platform := &v1.Platform{OS: "linux", Architecture: architecture}
		file, err := one.ConfigFile()
		must(s.t, err)
		file.Architecture = architecture // else they could share a config
		one, err = mutate.ConfigFile(one, file)
		must(s.t, err)
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: one, Descriptor: v1.Descriptor{Platform: platform}})
	}
	ref, err := name.NewTag(s.host + "/" + tag)
	must(s.t, err)
	must(s.t, remote.WriteIndex(ref, index))
	hash, err := index.Digest()
	must(s.t, err)
	return s.host + "/" + tag, hash.String()
}

// run puts a running pod of a ReplicaSet on the node "till". A pod of that name is replaced.
func (s *shop) run(namespace, name, image string, changes ...func(*corev1.Pod)) {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Controller: new(true)}}},
		Spec:       corev1.PodSpec{NodeName: "till", Containers: []corev1.Container{{Image: image}}},
		Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{ImageID: "first"}}},
	}
	for _, change := range changes {
		change(pod)
	}
	must(s.t, s.pods.Add(pod))
}

func reports(id string) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Status.ContainerStatuses[0].ImageID = id }
}

func ownedBy(kind string) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.OwnerReferences[0].Kind = kind }
}

// withLogin gives a pod an imagePullSecret.
func (s *shop) withLogin(password string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "login"}}
		must(s.t, s.client.Tracker().Add(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: "login"}, Type: corev1.SecretTypeDockerConfigJson,
			Data: map[string][]byte{corev1.DockerConfigJsonKey: fmt.Appendf(nil, `{"auths": {%q: {"username": "shop", "password": %q}}}`, s.host, password)},
		}))
	}
}

// after lets time pass, and then the machines compare their caches with the pods, and containerd collect its garbage.
func (s *shop) after(d time.Duration, machines ...*machine) {
	s.now = s.now.Add(d)
	for _, m := range machines {
		m.sync(s.t.Context(), s.client, s.now)
		_, err := m.db.GarbageCollect(s.t.Context())
		must(s.t, err)
	}
}

// has returns the digest of the image that a machine has whole under a name, or "".
func (m *machine) has(ctx context.Context, image, platform string) string {
	o, ok := m.Store.cached(ctx, image)
	if !ok {
		return ""
	}
	if _, err := m.Store.complete(inCache(ctx), o.target(), platform); err != nil {
		return ""
	}
	return o.Digest
}

func (s *shop) want(when string, m *machine, image, sum string) {
	s.t.Helper()
	if got := m.has(s.t.Context(), image, amd64); got != sum {
		s.t.Errorf("%s: server %s has %q; want %q", when, m.Node, got, sum)
	}
}

func TestWhichImagesAreKept(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*corev1.Pod)
		kept   bool
	}{
		{"of a Deployment", ownedBy("ReplicaSet"), true},
		{"of an operator", ownedBy("Cluster"), true},
		{"of an init container", func(p *corev1.Pod) { p.Spec.InitContainers, p.Spec.Containers = p.Spec.Containers, nil }, true},
		{"of a DaemonSet", ownedBy("DaemonSet"), false},
		{"of a static pod", ownedBy("Node"), false},
		{"of a mirror pod with another owner", func(p *corev1.Pod) { p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: ""} }, false},
		{"of a pod without a controller", func(p *corev1.Pod) { p.OwnerReferences = nil }, false},
		{"opted out", func(p *corev1.Pod) { p.Annotations = map[string]string{"cairn-os.io/cache-images": "false"} }, false},
		{"never pulled", func(p *corev1.Pod) { p.Spec.Containers[0].ImagePullPolicy = corev1.PullNever }, false},
		{"that its pod still pulls", reports(""), false},
	} {
		s := newShop(t)
		image, sum := s.push("till:1")
		s.run("shop", "till", image, tt.change)
		s.after(0, s.a)
		if !tt.kept {
			sum = ""
		}
		s.want("an image "+tt.name, s.a, image, sum)
	}
}

func TestOnlyNodeKeepsNothing(t *testing.T) {
	s := newShop(t)
	image, _ := s.push("till:1")
	s.run("shop", "till", image)
	must(t, s.nodes.Delete(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "b"}}))
	s.after(0, s.a)
	s.want("alone", s.a, image, "")
}

func TestUplinkCarriesEachPlatformOnce(t *testing.T) {
	s := newShop(t)
	s.addNode("pi", "arm64")
	s.addNode("till", "s390x")
	image, sum := s.push("till:1")
	s.run("shop", "till", image)
	s.after(0, s.b)
	s.want("before the first server", s.b, image, "")
	s.after(interval, s.a, s.b)
	s.want("after it", s.b, image, sum)
	if s.b.has(t.Context(), image, arm64) != sum || s.blobs.Load() != 4 {
		t.Errorf("the registry has sent %d blobs; want a config and a layer for amd64 and arm64, and both on each server", s.blobs.Load())
	}
}

func TestRegistrySaysWhatTagMeans(t *testing.T) {
	s := newShop(t)
	image, old := s.push("till:latest")
	_, other := s.push("till:other")
	s.run("shop", "till", image, reports(s.host+"/till@"+other))
	s.after(0, s.a, s.b)
	s.want("a node reports another image", s.a, image, old)

	_, latest := s.push("till:latest")
	s.after(time.Hour, s.a)
	s.want("no pod has pulled the new one", s.a, image, old)
	s.run("shop", "till", image, reports("second"))
	s.status.Store(http.StatusBadGateway)
	s.after(interval, s.a)
	s.want("the registry is away", s.a, image, old)
	s.status.Store(0)
	s.after(firstPause, s.a)
	s.want("the registry is back", s.a, image, latest)

	found, _ := s.seenBy(Caller{Node: "till"}).ask(t.Context(), query{image: image, platform: amd64, namespace: "shop", pod: "till"})
	if len(found) != 2 || found[0].Digest != latest || found[1].Digest != old {
		t.Errorf("offers %+v; want the later one first", found)
	}
	s.status.Store(http.StatusBadGateway)
	s.after(interval, s.b)
	s.want("only another server knows", s.b, image, latest)
}

func TestWhoGetsAnImage(t *testing.T) {
	s := newShop(t)
	public, _ := s.push("till:1")
	private, sum := s.push("private:1")
	s.run("shop", "public", public)
	s.run("shop", "private", private, s.withLogin("sesame"))
	s.run("shop", "digest", s.host+"/private@"+sum, func(p *corev1.Pod) { p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "login"}} })
	s.run("shop", "static", private, ownedBy("Node"))
	s.run("guest", "public", public, ownedBy("DaemonSet"))
	s.run("guest", "private", private, s.withLogin("guessed"))
	s.after(0, s.a)
	partsOf := func(image string) (all []digest.Digest) {
		for _, part := range s.a.find(t.Context(), parsed(t, image), amd64)[0].parts {
			all = append(all, part.Digest)
		}
		return all
	}
	layer := partsOf(private)[3]
	till, server := Caller{Node: "till"}, Caller{Node: "b", IsServer: true}
	for _, tt := range []struct {
		name string
		who  Caller
		q    query
		ok   bool
	}{
		{"its pod's image", till, query{private, amd64, "shop", "private", ""}, true},
		{"a layer of it", till, query{private, amd64, "shop", "private", layer}, true},
		{"by digest", till, query{s.host + "/private@" + sum, amd64, "shop", "digest", ""}, true},
		{"a public one in another namespace", till, query{public, amd64, "guest", "public", ""}, true},
		{"a server for its cache", server, query{private, amd64, "", "", layer}, true},
		{"a layer of another image", till, query{public, amd64, "shop", "public", layer}, false},
		{"not its pod's image", till, query{private, amd64, "shop", "public", ""}, false},
		{"another node's pod", Caller{Node: "thief"}, query{private, amd64, "shop", "private", ""}, false},
		{"its static pod", till, query{private, amd64, "shop", "static", ""}, false},
		{"no pod", till, query{public, amd64, "", "", ""}, false},
		{"a namespace with a wrong login", till, query{private, amd64, "guest", "private", ""}, false},
		{"a layer for that namespace", till, query{private, amd64, "guest", "private", layer}, false},
		{"a platform that is not kept", till, query{public, arm64, "shop", "public", ""}, false},
		{"no platform", till, query{public, "/", "shop", "public", ""}, false},
		{"no name", server, query{"UPPER CASE", amd64, "", "", ""}, false},
	} {
		w := httptest.NewRecorder()
		s.a.Serve(w, &http.Request{URL: &url.URL{RawQuery: tt.q.encode()}}, tt.who)
		if (w.Code == http.StatusOK) != tt.ok || tt.ok && tt.q.blob != "" && digest.FromBytes(w.Body.Bytes()) != tt.q.blob {
			t.Errorf("%s: status %d with %d bytes; want it given: %t", tt.name, w.Code, w.Body.Len(), tt.ok)
		}
	}
}

func parsed(t *testing.T, image string) reference.Named {
	t.Helper()
	name, err := reference.ParseDockerRef(image)
	must(t, err)
	return name
}

func TestArchiveWithOneOfThreePlatforms(t *testing.T) {
	s := newShop(t)
	s.status.Store(http.StatusNotFound)
	ctx, image := inKubernetes(t.Context()), s.host+"/file:1"
	made, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64"})
	must(t, err)
	file, sum := ctrexport.Archive(t, image, made, "386", "arm64")
	index, err := archive.ImportIndex(ctx, s.a.Store.Content, bytes.NewReader(file))
	must(t, err)
	targets, err := images.Children(ctx, s.a.Store.Content, index)
	must(t, err)
	must(t, s.a.Store.save(ctx, images.Image{Name: image, Target: targets[0], Labels: map[string]string{"io.cri-containerd.pinned": "pinned"}}))
	if found := s.a.find(ctx, parsed(t, image), arm64); len(found) > 0 {
		t.Error("the server offers a platform whose blobs it lacks")
	}
	byDigest := s.host + "/file@" + sum.String()
	s.run("shop", "digest", byDigest)
	s.a.sync(t.Context(), s.client, s.now) // until then, b waits for its download
	s.after(0, s.b)
	s.want("by the digest of the index", s.b, byDigest, sum.String())
}

func TestArchiveOfOneServerReachesTheOthers(t *testing.T) {
	s := newShop(t)
	image, sum := s.push("file:1")
	ctx := inKubernetes(t.Context())
	resolver := s.a.Registries().resolver(ctx, config.RegistryAuth{})
	_, target, err := resolver.Resolve(ctx, image)
	must(t, err)
	from, err := resolver.Fetcher(ctx, image)
	must(t, err)
	must(t, s.a.fetch(ctx, target, amd64, from))
	must(t, s.a.Store.save(ctx, images.Image{Name: image, Target: target, Labels: airgap.Managed()}))
	if _, ok := s.a.Store.imported(ctx, parsed(t, image)); ok {
		t.Error("an image that a pod has pulled counts as imported, and so as public")
	}
	must(t, s.a.Store.save(ctx, images.Image{Name: image, Target: target, Labels: map[string]string{"io.cri-containerd.pinned": "pinned"}}))
	s.status.Store(http.StatusNotFound)
	s.run("shop", "tag", image)
	s.run("shop", "digest", s.host+"/file@"+sum)
	s.after(0, s.a, s.b)
	s.want("it has the archive", s.a, image, "")
	s.want("by tag", s.b, image, sum)
	s.want("by digest", s.b, s.host+"/file@"+sum, sum)
}

func TestCacheLeavesRoom(t *testing.T) {
	s := newShop(t)
	image, sum := s.push("till:1")
	s.run("shop", "till", image)
	lacks := func(when string) {
		t.Helper()
		s.want(when, s.a, image, "")
		uses, _ := s.a.wanted()
		if found := s.a.problemOf(t.Context(), uses[image]); !found.Has(problem.ImageNotCached) || !strings.Contains(found[0].Text, "room") {
			t.Errorf("%s: problems %v; want one about room", when, found)
		}
	}
	s.a.free = 30<<20 + 32<<10
	s.after(0, s.a)
	lacks("only its manifests fit")
	if n := s.blobs.Load(); n != 0 {
		t.Errorf("%d blobs were downloaded in vain", n)
	}
	s.a.free = 31 << 20
	s.after(firstPause, s.a)
	s.want("it fits", s.a, image, sum)
	s.a.free = 26 << 20
	s.after(interval, s.a)
	s.want("the disk fills", s.a, image, sum)
	s.a.free = 24 << 20
	s.after(interval, s.a)
	lacks("the disk is short of room")
}

func TestUnusedImageStaysForADay(t *testing.T) {
	s := newShop(t)
	old, oldSum := s.push("till:1")
	image, sum := s.push("till:2")
	s.run("shop", "till", old)
	s.after(0, s.a)
	s.run("shop", "till", image)
	s.after(interval, s.a)
	s.after(23*time.Hour, s.a)
	s.want("after 23 hours", s.a, old, oldSum)
	s.after(2*time.Hour, s.a)
	s.want("after 25 hours", s.a, old, "")
	s.want("in use", s.a, image, sum)
}
