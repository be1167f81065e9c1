package runner

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"golang.org/x/time/rate"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
)

// uplink is a shop's slow connection. It counts what comes through.
type uplink struct {
	next  http.Handler
	speed *rate.Limiter

	mu      sync.Mutex
	total   int
	byNode  map[string]int // by address
	longest map[string]int // by path: what one node alone would get
	half    chan string    // gets the address of the node that has fetched most, when total passes halfAt
	halfAt  int
}

// count begins anew, for a download of about size bytes.
func (u *uplink) count(size int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.total, u.byNode, u.longest, u.half, u.halfAt = 0, map[string]int{}, map[string]int{}, make(chan string, 1), size/2
}

func (u *uplink) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.next.ServeHTTP(&slowWriter{ResponseWriter: w, uplink: u, request: r}, r)
}

type slowWriter struct {
	http.ResponseWriter
	*uplink
	request *http.Request
	sent    int
}

func (w *slowWriter) Write(data []byte) (int, error) {
	for part := range slices.Chunk(data, w.speed.Burst()) {
		if err := w.speed.WaitN(w.request.Context(), len(part)); err != nil {
			return 0, err
		}
		if _, err := w.ResponseWriter.Write(part); err != nil {
			return 0, err
		}
		node, _, _ := net.SplitHostPort(w.request.RemoteAddr)
		w.mu.Lock()
		w.sent, w.total, w.byNode[node] = w.sent+len(part), w.total+len(part), w.byNode[node]+len(part)
		w.longest[w.request.URL.Path] = max(w.longest[w.request.URL.Path], w.sent)
		if w.halfAt > 0 && w.total > w.halfAt {
			w.half <- slices.MaxFunc(slices.Collect(maps.Keys(w.byNode)), func(a, b string) int { return w.byNode[a] - w.byNode[b] })
			w.halfAt = 0
		}
		w.mu.Unlock()
	}
	return len(data), nil
}

// TestNativeSharing has five nodes get a release, and a container image, over one slow connection.
func TestNativeSharing(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	const size = 48 << 20 // of each download
	built := builtImage(t)
	larger := func(version string) variant.Variant {
		return variant.Variant{Version: version, Edit: func(tree string) error {
			data := make([]byte, size)
			rand.Read(data)
			return os.WriteFile(filepath.Join(tree, "usr/share/news"), data, 0o644)
		}}
	}
	outside, store := http.NewServeMux(), registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	outside.Handle("/", http.FileServer(http.Dir(newReleases(t, built, vary(t, built, larger("0.2.0")), vary(t, built, larger("0.3.0"))).dir)))
	outside.HandleFunc("/v2/", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") == "" {
			store.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder() // unlike real registries, this one refuses a range without an end
		store.ServeHTTP(whole, httptest.NewRequest(http.MethodGet, r.URL.Path, nil))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(whole.Body.Bytes()))
	})
	line := &uplink{next: outside, speed: rate.NewLimiter(2<<20, 32<<10)}
	line.count(0)
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	go http.Serve(l, line) // until it is closed
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	for _, version := range []string{"0.2.0", "0.3.0"} {
		tag, err1 := name.NewTag(fmt.Sprintf("127.0.0.1:%d/till:%s", port, version))
		image, err2 := random.Image(size/3, 3)
		must(t, errors.Join(err1, err2, remote.Write(tag, image)))
	}
	specs := []fleetSpec{first("shop-1", "10.88.0.11"), server("shop-2", "10.88.0.12", firstURL), server("shop-3", "10.88.0.13", firstURL),
		agent("till-1", "10.88.0.21", firstURL), agent("till-2", "10.88.0.22", firstURL)}
	var all []string
	for i := range specs {
		specs[i].upgrades(t, built, fmt.Sprintf(`share_images: true, registries: {mirrors: {example.com: {endpoint: ["http://10.88.0.1:%d"]}}}, `+
			`upgrade: {source: "http://10.88.0.1:%[1]d"}`, port))
		all = append(all, specs[i].name)
	}
	f, ctx := newFleet(t, specs...), within(t, 30*time.Minute)
	f.startAll()
	waitReady(ctx, t, f.access(ctx, t, "shop-1"), all...)
	f.waitVoters(ctx, t, "shop-1", "shop-1", "shop-2", "shop-3")
	for _, tt := range []struct {
		name, command string
		kill          bool
	}{
		{"release", "cairnctl upgrade --prepare --to 0.2.0", false},
		{"image", "crictl pull example.com/till:0.2.0", false},
		{"release with a death", "cairnctl upgrade --prepare --to 0.3.0", true},
		{"image with a death", "crictl pull example.com/till:0.3.0", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			line.count(size)
			begin, results := time.Now(), map[string]chan error{}
			for _, node := range all {
				m, result := f.machine(node), make(chan error, 1)
				go func() { _, err := m.Run(ctx, tt.command); result <- err }()
				results[node] = result
			}
			if tt.kill {
				address := <-line.half
				dead := specs[slices.IndexFunc(specs, func(s fleetSpec) bool { return s.address == address })].name
				f.kill(dead)
				delete(results, dead)
				defer func() {
					begin := time.Now()
					f.mustStart(f.specs[dead])
					waitFresh(ctx, t, f.access(ctx, t, "shop-1"), begin, dead)
				}()
			}
			for _, result := range results {
				must(t, <-result)
			}
			line.mu.Lock()
			defer line.mu.Unlock()
			one := 0
			for _, n := range line.longest {
				one += n
			}
			one = max(one, size) // a layer may have come in two parts
			t.Logf("%.1f MB from outside in %.0f s: %.3f times one download; by node %v", float64(line.total)/1e6, time.Since(begin).Seconds(), float64(line.total)/float64(one), line.byNode)
			if line.total > one*11/10 {
				t.Error("want at most 1.1 times")
			}
		})
	}
}
