package remote

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenNodeList(t *testing.T) {
	const sample = "remote/1.0/nodes.json"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(frozen.Read(t, sample)) }))
	defer server.Close()
	got, err := Client{HTTP: server.Client(), Server: &url.URL{Scheme: "http", Host: server.Listener.Addr().String()}}.Nodes(t.Context())
	if err != nil || !slices.Equal(got.Nodes, []string{"n12", "till"}) {
		t.Errorf("Nodes = %+v, %v; want n12 and till", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenIncompleteList(t *testing.T) {
	const sample = "remote/1.1/nodes.json"
	got, err := ReadNodes(bytes.NewReader(frozen.Read(t, sample)))
	if err != nil || got.Incomplete == "" {
		t.Errorf("ReadNodes = %+v, %v; want an incomplete list", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenFrames(t *testing.T) {
	r := bytes.NewReader(frozen.Read(t, "remote/1.0/frames"))
	for _, want := range []Frame{{Stdout, []byte("out")}, {Stderr, []byte("err")}, {Heartbeat, []byte{}}, {Exit, []byte{3}}} {
		got, err := ReadFrame(r)
		if d := cmp.Diff(want, got); err != nil || d != "" {
			t.Errorf("ReadFrame: %v\n%s", err, d)
		}
	}
}
