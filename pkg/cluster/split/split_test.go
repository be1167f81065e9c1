package split

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCA(t *testing.T) tls.Certificate {
	dir := t.TempDir()
	_, err := pki.EnsureCAs(pki.Options{Dir: dir})
	must(t, err)
	pair, err := tls.LoadX509KeyPair(pki.PairFile(dir, pki.ServerCA), pki.PairFile(dir, pki.ServerCA))
	must(t, err)
	return pair
}

func stateDir(t *testing.T) string {
	dir := t.TempDir()
	must(t, errors.Join(os.Mkdir(dir+"/server", 0o700), os.Mkdir(dir+"/store", 0o700)))
	return dir
}

// TestLook has the server office, whose identity is old, look at one other server.
func TestLook(t *testing.T) {
	ca, stranger := newCA(t), newCA(t)
	successor := Answer{Node: "till", Identity: "new", Serves: true, Predecessors: []string{"second", "old"}}
	restored := Answer{Node: "spare", Identity: "new", Serves: true}
	const nothing, gives, split = "stops 0, successor , []", "stops 1, successor till, []", "stops 0, successor , [ClusterSplit]"
	for _, tt := range []struct {
		name     string
		other    Answer
		foreign  bool
		partner  storeapi.Member
		noQuorum bool
		stopErr  error
		want     string
	}{
		{name: "its successor", other: successor, want: gives},
		{name: "its successor starts", other: Answer{Node: "till", Predecessors: []string{"old"}}, want: gives},
		{name: "it cannot stop", other: successor, stopErr: errors.New("no"), want: "stops 3, successor till, [ClusterSplit]"},
		{name: "it has joined its successor", other: successor, partner: storeapi.Member{ID: 2, Name: "till", Online: true}, want: nothing},
		{name: "a member that starts", other: successor, partner: storeapi.Member{ID: 2, Addresses: []string{"127.0.0.1:2380"}}, want: nothing},
		{name: "it has no quorum", other: successor, noQuorum: true, want: nothing},
		{name: "a stranger claims to succeed it", other: successor, foreign: true, want: nothing},
		{name: "another server's successor", other: Answer{Node: "till", Serves: true, Predecessors: []string{"second"}}, want: split},
		{name: "a restored server", other: restored, want: split},
		{name: "a restored server with its name", other: Answer{Node: "office", Identity: "new", Serves: true}, want: split},
		{name: "a former member serves alone", other: restored, partner: storeapi.Member{ID: 2, Name: "spare"}, want: split},
		{name: "a server without a quorum", other: Answer{Node: "spare"}, want: nothing},
		{name: "itself", other: Answer{Node: "office", Identity: "old", Serves: true}, want: nothing},
	} {
		other := &Watch{Node: tt.other.Node, Identity: tt.other.Identity, Dir: stateDir(t)}
		other.serves.Store(tt.other.Serves)
		must(t, SavePredecessors(other.Dir, tt.other.Predecessors))
		server := httptest.NewUnstartedServer(other)
		server.TLS, server.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{ca}}, log.New(io.Discard, "", 0)
		if tt.foreign {
			server.TLS.Certificates[0] = stranger
		}
		var handshakes atomic.Int32
		server.TLS.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { handshakes.Add(1); return nil, nil }
		server.StartTLS()

		stops := 0
		w := &Watch{
			Node: "office", Identity: "old", Dir: stateDir(t), Log: slog.New(slog.DiscardHandler),
			CAs: func() ([]*x509.Certificate, error) { return []*x509.Certificate{ca.Leaf}, nil },
			Store: func(context.Context) (storeapi.Status, error) {
				return storeapi.Status{ID: 1, Quorum: !tt.noQuorum, Members: []storeapi.Member{{ID: 1, Name: "office", Online: true}, tt.partner}}, nil
			},
			Find: func(context.Context) []string { return []string{server.Listener.Addr().String()} },
			Stop: func(context.Context) error { stops++; return tt.stopErr },
		}
		var found problem.List
		for range patience {
			if len(found) > 0 {
				t.Errorf("%s: %v before the last look", tt.name, found)
			}
			if found = w.look(t.Context()); stops > 0 && tt.stopErr == nil {
				break
			}
		}
		server.Close()
		if got := fmt.Sprintf("stops %d, successor %s, %v", stops, Successor(w.Dir), found.Codes()); got != tt.want {
			t.Errorf("%s: %s; want %s", tt.name, got, tt.want)
		}
		if n := handshakes.Load(); tt.foreign && n != 1 {
			t.Errorf("%s: a server of another cluster was asked %d times; want once", tt.name, n)
		}
	}
}

func TestFrozenAnswer(t *testing.T) {
	const sample = "split/1.0/answer.json"
	var got Answer
	if err := json.Unmarshal(frozen.Read(t, sample), &got); err != nil || got.Node != "till-1" || len(got.Predecessors) != 1 {
		t.Errorf("the answer is %+v, %v; want till-1 with one predecessor", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenFiles(t *testing.T) {
	dir := t.TempDir()
	frozen.Place(t, "data/2.7/predecessors", dir, PredecessorsFile)
	frozen.Place(t, "data/2.7/successor", dir, SuccessorFile)
	if all, err := Predecessors(dir); err != nil || len(all) != 2 || Successor(dir) != "till-1" {
		t.Errorf("the predecessors are %v, %v, and the successor is %q; want two, and till-1", all, err, Successor(dir))
	}
}
