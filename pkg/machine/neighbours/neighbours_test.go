package neighbours

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// shop is a Cluster as one node sees it. A node's name travels in the place of the server's name.
type shop struct {
	own string
	all *[]Neighbour
}

func (s shop) Neighbours(context.Context) ([]Neighbour, error) {
	return slices.DeleteFunc(slices.Clone(*s.all), func(n Neighbour) bool { return n.Name == s.own }), nil
}

func (s shop) ClientTLS(string) (*tls.Config, error) {
	return &tls.Config{InsecureSkipVerify: true, ServerName: s.own}, nil
}

func (shop) ServerTLS() (*tls.Config, error) { return nil, errors.ErrUnsupported }

func newShop(t *testing.T, nodes int) (shares []*Share, log *bytes.Buffer) {
	all, log := new([]Neighbour), new(bytes.Buffer)
	logger := slog.New(slog.NewTextHandler(log, nil))
	for i := range nodes {
		s := &Share{Node: fmt.Sprint("till-", i), Dir: t.TempDir(), Log: logger}
		if s.Cluster = (shop{s.Node, all}); !s.hasRoom() {
			t.Skip("needs a disk with more room")
		}
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{Subject: pkix.Name{CommonName: "system:node:" + r.TLS.ServerName}}}}
			s.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		*all, shares = append(*all, Neighbour{s.Node, server.Listener.Addr().String()}), append(shares, s)
	}
	return shares, log
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Error(err)
	}
}

func get(t *testing.T, s *Share, text string, downloads *atomic.Int32) {
	data, err := s.Get(t.Context(), digest(text)+".zst", 100, func(data []byte) error {
		if string(data) != text {
			return errors.New("wrong hash")
		}
		return nil
	}, func() ([]byte, error) { downloads.Add(1); return []byte(text), nil })
	if string(data) != text || err != nil {
		t.Errorf("%s gets %q, %v; want %q", s.Node, data, err, text)
	}
}

func TestEachFileComesOnce(t *testing.T) {
	shares, _ := newShop(t, 5)
	var downloads atomic.Int32
	for i := range 100 {
		var all sync.WaitGroup
		for _, s := range shares {
			all.Go(func() { get(t, s, fmt.Sprint(i), &downloads) })
		}
		all.Wait()
	}
	if downloads.Load() != 100 {
		t.Errorf("%d downloads of 100 files", downloads.Load())
	}
}

func TestAlteredFile(t *testing.T) {
	shares, log := newShop(t, 2)
	write(t, shares[0].Dir+"/"+digest("good")+".zst", "evil")
	var downloads atomic.Int32
	get(t, shares[1], "good", &downloads)
	if kept, _ := os.ReadFile(shares[1].Dir + "/" + digest("good") + ".zst"); string(kept) != "good" || !strings.Contains(log.String(), `neighbour=till-0 error="wrong hash"`) {
		t.Errorf("it keeps %q, and logs %q", kept, log)
	}
}

// TestNeighbourIsBack has a node restart within the minute in which the other one does not ask it.
func TestNeighbourIsBack(t *testing.T) {
	shares, _ := newShop(t, 2)
	restarted := shares[1].current(t.Context())[0]
	for _, want := range []int32{1, 2} { // the second time, the neighbour counts as broken
		shares[1].fail(restarted, errors.New("no power"))
		var downloads atomic.Int32
		for _, s := range shares {
			get(t, s, fmt.Sprint(want), &downloads)
		}
		if downloads.Load() != want {
			t.Errorf("after failure %d a file is downloaded %d times; want %[1]d", want, downloads.Load())
		}
	}
}

func TestLayers(t *testing.T) {
	shares, log := newShop(t, 3)
	pull := func(m *Mirror, want int) string {
		t.Helper()
		w := httptest.NewRecorder()
		if m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v2/till/blobs/sha256:"+digest("layer"), nil)); w.Code != want {
			t.Fatalf("the mirror of %s answers %d; want %d", m.Share.Node, w.Code, want)
		}
		return w.Body.String()
	}
	var mirrors []*Mirror
	for _, s := range shares {
		m := &Mirror{Share: s, Ingest: t.TempDir()}
		for name, text := range map[string]string{"ref": "k8s.io/1/layer-sha256:" + digest("layer"), "total": "5", "data": ""} {
			write(t, m.Ingest+"/x/"+name, text)
		}
		mirrors = append(mirrors, m)
	}
	pull(mirrors[0], http.StatusNotFound)
	go write(t, mirrors[0].Ingest+"/x/data", "layer")
	if got := pull(mirrors[1], http.StatusOK); got != "layer" {
		t.Errorf("a neighbour gets %q", got)
	}
	pull(&Mirror{Share: shares[1], Ingest: t.TempDir()}, http.StatusNotFound) // containerd is not the one that asks
	write(t, mirrors[0].Ingest+"/x/data", "LAYER")
	pull(mirrors[2], http.StatusOK)
	pull(mirrors[2], http.StatusNotFound)
	if !strings.Contains(log.String(), "altered the layer") {
		t.Errorf("the log is %q", log)
	}
}
