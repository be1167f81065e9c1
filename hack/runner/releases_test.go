package runner

import (
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/releasedir"
	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

// releases is a release directory on a web server of this machine.
type releases struct {
	dir  string
	url  string // as a guest reaches it
	sent atomic.Int64
	keys *signing.Keys
}

// newReleases serves these releases, the oldest first.
func newReleases(t *testing.T, all ...*image.Output) *releases {
	t.Helper()
	c, err := cache.Open("")
	if err != nil {
		t.Fatal(err)
	}
	r := &releases{dir: filepath.Join(t.TempDir(), "release")}
	if r.keys, _, err = releasedir.DevelopmentKeys(c); err != nil {
		t.Fatal(err)
	}
	files := http.FileServer(http.Dir(r.dir))
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		files.ServeHTTP(&countingWriter{w, &r.sent}, req)
	}))
	server.Listener.Close() // of the loopback, which machines in namespaces do not reach
	if server.Listener, err = net.Listen("tcp4", ":0"); err != nil {
		t.Fatal(err)
	}
	server.Start()
	t.Cleanup(server.Close)
	_, port, _ := strings.Cut(strings.TrimPrefix(server.URL, "http://"), ":")
	r.url = "http://10.0.2.2:" + port // QEMU's name for this machine
	for _, o := range all {
		t.Logf("%s", r.add(t, o))
	}
	return r
}

// countingWriter counts what was sent.
type countingWriter struct {
	http.ResponseWriter
	sent *atomic.Int64
}

func (w *countingWriter) Write(b []byte) (int, error) {
	w.sent.Add(int64(len(b)))
	return w.ResponseWriter.Write(b)
}

// add puts a release into the directory, as the newest of its channel.
func (r *releases) add(t *testing.T, o *image.Output) *releasedir.Report {
	t.Helper()
	ctx := progress.NewContext(t.Context(), progress.New(t.Output()))
	report, err := releasedir.Write(ctx, releasedir.Options{
		Dir: r.dir, Target: o.Target.Name, Info: o.Release, Boot: o.Boot, Root: o.Root, RootHash: o.RootHash, RootBlocks: o.RootBlocks,
		Tree: o.Tree, Channel: "stable", Keys: r.keys, Now: time.Now(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func vary(t *testing.T, built *image.Output, v variant.Variant) *image.Output {
	t.Helper()
	out, err := variant.Make(progress.NewContext(t.Context(), progress.New(t.Output())), built, v, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// newBridgeReleases is a release directory for machines in namespaces.
func newBridgeReleases(t *testing.T, all ...*image.Output) *releases {
	t.Helper()
	r := newReleases(t, all...)
	r.url = strings.Replace(r.url, "10.0.2.2", "10.88.0.1", 1) // the bridge
	return r
}
