package stage

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"filippo.io/age"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// oldStore answers as the store that a restore replaces. Its own member is a, with the ID 1.
type oldStore struct {
	mu      sync.Mutex
	leader  storeapi.ID
	members []storeapi.Member
	told    []string
}

// newOldStore returns a store of voters with the names in all. Those in capitals are offline.
func newOldStore(all string, leader storeapi.ID) *oldStore {
	s := &oldStore{leader: leader}
	for name := range strings.FieldsSeq(all) {
		lower := strings.ToLower(name)
		s.members = append(s.members, storeapi.Member{ID: storeapi.ID(lower[0] - 'a' + 1), Name: lower, Role: "voter", Online: name == lower})
	}
	return s
}

func (s *oldStore) quorum() bool {
	online := slices.DeleteFunc(slices.Clone(s.members), func(m storeapi.Member) bool { return !m.Online })
	return 2*len(online) > len(s.members)
}

func (s *oldStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch id, _ := storeapi.ParseID(filepath.Base(r.URL.Path)); {
	case r.Method == http.MethodGet:
		_ = json.NewEncoder(w).Encode(storeapi.Status{ID: 1, Leader: s.leader, Quorum: s.quorum(), Members: s.members})
	case !s.quorum():
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.Method == http.MethodPost:
		s.leader, s.told = 1, append(s.told, "lead")
	default:
		i := slices.IndexFunc(s.members, func(m storeapi.Member) bool { return m.ID == id })
		s.told = append(s.told, "-"+s.members[i].Name)
		s.members = slices.Delete(s.members, i, i+1)
	}
}

// ask answers without a socket, so that it works in a bubble of synctest. A nil store is down.
func (s *oldStore) ask(ctx context.Context, f func(context.Context, *storeapi.Client) error) error {
	if s == nil {
		return errors.New("the store does not answer")
	}
	c := storeapi.NewClient(func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go func() { _ = http.Serve(&oneConn{far}, s) }()
		return near, nil
	})
	defer c.Close()
	return f(ctx, c)
}

// oneConn is a listener with one connection.
type oneConn struct{ conn net.Conn }

func (l *oneConn) Close() error   { return nil }
func (l *oneConn) Addr() net.Addr { return &net.UnixAddr{} }

func (l *oneConn) Accept() (conn net.Conn, err error) {
	if conn, l.conn = l.conn, nil; conn == nil {
		return nil, io.EOF
	}
	return conn, nil
}

// networkOf returns the Network of the machine at host-a, in which servers with the given keys answer.
func networkOf(servers map[string]backup.ClusterKeys) Network {
	return Network{
		IsOwn: func(host string) bool { return host == "host-a" },
		Probe: func(_ context.Context, ca *x509.Certificate, host string) error {
			if keys, ok := servers[host]; !ok || !keys.ServerCA().Equal(ca) {
				return errors.New("no server of this CA")
			}
			return nil
		},
	}
}

// TestRestoreDoesNotSplit restores, on the machine a, a backup of the servers a, b and c and the witness d.
func TestRestoreDoesNotSplit(t *testing.T) {
	keys, strangers := newKeys(t), newKeys(t)
	type servers = map[string]backup.ClusterKeys
	const split = "a server of this cluster runs at host-b, and a restore here would split"
	for _, tt := range []struct {
		name     string
		blank    bool
		store    *oldStore
		servers  servers
		join     string
		force    bool
		external bool
		want     string // the beginning of the error
	}{
		{name: "all are dead", blank: true},
		{name: "a survivor runs", blank: true, servers: servers{"host-b": keys}, want: split},
		{name: "a survivor at its second address", blank: true, servers: servers{"host-c2": keys}, want: "a server of this cluster runs at host-c2"},
		{name: "by force", blank: true, servers: servers{"host-b": keys}, force: true},
		{name: "another cluster has the address", blank: true, servers: servers{"host-b": strangers}},
		{name: "another cluster's member has the name", blank: true, store: newOldStore("a b", 1), servers: servers{"host-b": keys}, want: split},
		{name: "only this machine answers", store: newOldStore("a B C", 0), servers: servers{"host-a": keys}},
		{name: "partners join next", store: newOldStore("a b c", 1), servers: servers{"host-b": keys, "host-c": keys}},
		{name: "a server has left this store", store: newOldStore("a B c", 1), servers: servers{"host-b": keys, "host-c": keys}, want: split},
		{name: "this store is down, and the others run", servers: servers{"host-b": keys}, want: split},
		{name: "a witness is no server", blank: true, servers: servers{"host-d": keys}},
		{name: "the datastore is elsewhere", blank: true, servers: servers{"host-b": keys}, external: true},
		{name: "joining", blank: true, servers: servers{"host-b": keys}, join: "host-b"},
		{name: "joining itself", servers: servers{"host-a": keys}, join: "host-a", want: "host-a is this machine"},
		{name: "joining nobody", join: "host-b", want: "no server of this cluster answers at host-b"},
		{name: "joining another cluster", blank: true, servers: servers{"host-b": strangers}, join: "host-b", force: true, want: "no server of this cluster"},
	} {
		synctest.Test(t, func(t *testing.T) {
			member := &membership.Membership{Role: membership.Server, Node: "a"}
			b := &backup.Reader{Keys: keys, Membership: member, Header: backup.Header{Node: "a", Cluster: true, Members: []backup.Member{
				{Name: "a", Hosts: []string{"host-a"}}, {Name: "b", Hosts: []string{"host-b"}}, {Name: "c", Hosts: []string{"host-c", "host-c2"}},
				{Name: "d", Hosts: []string{"host-d"}, Witness: true},
			}}}
			if !tt.external {
				b.Header.StoreBytes = 1
			}
			m := Machine{Name: "a", Membership: member, Keys: keys}
			if tt.blank {
				m.Keys = strangers
			}
			r := Restore{Request: Request{Join: tt.join, KeepConfig: true}, Force: tt.force, Store: tt.store.ask, Network: networkOf(tt.servers), Progress: io.Discard}
			_, err := r.prepare(t.Context(), b, m)
			if (err != nil) != (tt.want != "") || err != nil && !strings.HasPrefix(err.Error(), tt.want) {
				t.Errorf("%s: %v; want %q", tt.name, err, tt.want)
			}
			if errors.Is(err, ErrSplit) != strings.HasPrefix(tt.want, "a server") {
				t.Errorf("%s: errors.Is(%v, ErrSplit) is wrong", tt.name, err)
			}
		})
	}
}

func TestRemoveOthers(t *testing.T) {
	for _, tt := range []struct {
		members string
		leader  storeapi.ID
		want    string
	}{
		{"a", 1, ""},
		{"a b c", 1, "-b -c"},
		{"a b c", 2, "lead -b -c"},
		{"a b C", 1, "-c -b"}, // without b first, a and C would have no quorum
		{"a b c D E", 3, "lead -d -e -b -c"},
		{"a B C", 0, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newOldStore(tt.members, tt.leader)
			err := Restore{Store: s.ask}.removeOthers(t.Context())
			if got := strings.Join(s.told, " "); err != nil || got != tt.want {
				t.Errorf("%s: the store is told %q, %v; want %q", tt.members, got, err, tt.want)
			}
		})
	}
}

func TestOtherMembers(t *testing.T) {
	members := []backup.Member{{Name: "a"}, {Name: "b"}}
	for _, tt := range []struct {
		name, machine string
		choice        Choice
		endsOwnStore  bool
		mustJoin      string
	}{
		{"going back", "a", Choice{Cluster: true}, true, "b"},
		{"going back on another server", "b", Choice{Cluster: true}, true, "a"},
		{"a server of another cluster takes the place of a", "z", Choice{Cluster: true, IsNew: true, Membership: &membership.Membership{Node: "a"}}, false, "b"},
		{"joining", "b", Choice{Cluster: true, Join: "host-a"}, false, ""},
		{"volumes only", "a", Choice{}, false, ""},
	} {
		var names []string
		for _, m := range tt.choice.mustJoin(members, tt.machine) {
			names = append(names, m.Name)
		}
		if got := strings.Join(names, " "); got != tt.mustJoin || tt.choice.endsOwnStore() != tt.endsOwnStore {
			t.Errorf("%s: %q must join, it ends its store: %v; want %q, %v", tt.name, got, tt.choice.endsOwnStore(), tt.mustJoin, tt.endsOwnStore)
		}
	}
}

func TestCheckReboot(t *testing.T) {
	for want, st := range map[string]status.Status{
		"<nil>": {}, "this release is on trial": {Trial: new(status.Trial)}, "this system runs from memory": {Slot: status.Slot{Live: true}},
	} {
		if got := fmt.Sprint(checkReboot(st)); !strings.HasPrefix(got, want) {
			t.Errorf("checkReboot = %s; want %s", got, want)
		}
	}
}

// TestStage restores a server's backup on a blank machine. Only a whole backup that the owner has confirmed leaves a plan for the boot.
func TestStage(t *testing.T) {
	id, err := age.GenerateX25519Identity()
	must(t, err)
	source := backup.Source{Header: backup.Header{Node: "a", Cluster: true}, Keys: newKeys(t), Dir: t.TempDir()}
	source.Membership, err = (&membership.Membership{Role: membership.Server, Node: "a", Founded: true, Settings: membership.DefaultSettings()}).Encode()
	must(t, err)
	var file bytes.Buffer
	_, err = backup.Write(t.Context(), &file, backup.Keys{Recipients: []string{id.Recipient().String()}}, source)
	must(t, err)
	for _, tt := range []struct {
		name    string
		data    []byte
		confirm error
		staged  bool
	}{
		{"confirmed", file.Bytes(), nil, true},
		{"not confirmed", file.Bytes(), errors.New("no"), false},
		{"cut off", file.Bytes()[:file.Len()-1], nil, false},
	} {
		root := t.TempDir()
		for _, dir := range []string{layout.StateDir, layout.RunDir, filepath.Dir(release.Path)} {
			must(t, os.MkdirAll(root+dir, 0o700))
		}
		must(t, os.WriteFile(root+release.Path, []byte("{}"), 0o600))
		_, err := Restore{
			Request: Request{KeepConfig: true}, FromSeed: true, Root: root, Progress: io.Discard,
			Open:    func() (*backup.Reader, error) { return backup.Open(bytes.NewReader(tt.data), backup.Identities{id}) },
			Confirm: func(backup.Header, Choice) error { return tt.confirm },
		}.Stage(t.Context())
		if plan, _ := restore.Load(root); (err == nil) != tt.staged || plan.Ready != tt.staged {
			t.Errorf("%s: %v, plan %+v; want it staged: %v", tt.name, err, plan, tt.staged)
		}
	}
}

func TestProbe(t *testing.T) {
	dir := t.TempDir()
	_, err := pki.EnsureCAs(pki.Options{Dir: dir + "/server/tls"})
	must(t, err)
	keys, err := backup.LoadClusterKeys(dir)
	must(t, err)
	pair, err := tls.LoadX509KeyPair(pki.PairFile(dir+"/server/tls", pki.ServerCA), pki.PairFile(dir+"/server/tls", pki.ServerCA))
	must(t, err)
	server := httptest.NewUnstartedServer(nil)
	server.TLS, server.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}}, log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	if err := probe(t.Context(), keys.ServerCA(), server.Listener.Addr().String()); err != nil {
		t.Errorf("a server of this cluster: %v", err)
	}
	if probe(t.Context(), newKeys(t).ServerCA(), server.Listener.Addr().String()) == nil {
		t.Error("a server of another cluster passes")
	}
}

func TestJoinHost(t *testing.T) {
	for value, want := range map[string]string{
		"10.0.0.2": "10.0.0.2 <nil>", "fd00::2": "fd00::2 <nil>", "https://[fd00::2]:6443": "fd00::2 <nil>", "till-1:6443": "till-1 <nil>",
		"till-1:2380": " --join must be", "https://": " --join must be",
	} {
		host, err := JoinHost(value)
		if got := fmt.Sprint(host, " ", err); !strings.HasPrefix(got, want) {
			t.Errorf("JoinHost(%q) = %s; want %s", value, got, want)
		}
	}
}
