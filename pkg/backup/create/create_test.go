package create

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/gofrs/flock"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveStore answers as a store of a server and a witness.
func serveStore(t *testing.T, socket string) {
	sum := sha256.Sum256([]byte("state"))
	snapshot := append([]byte("state"), sum[:]...)
	mux := http.NewServeMux()
	answer := func(pattern string, v any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(v) })
	}
	answer("GET /v1/status", storeapi.Status{ID: 1, Members: []storeapi.Member{
		{ID: 1, Name: "a", Addresses: []string{"192.0.2.1:2380", "[fd00::1]:2380"}}, {ID: 2, Name: "w", Witness: true},
	}})
	answer("POST /v1/snapshot", storeapi.Snapshot{Name: "s.db", Member: 1, Size: int64(len(snapshot)), Hash: hex.EncodeToString(sum[:])})
	mux.HandleFunc("GET /v1/snapshots/s.db", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(snapshot) })
	l, err := net.Listen("unix", socket)
	must(t, err)
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
}

func TestWrite(t *testing.T) {
	id, err := age.GenerateX25519Identity()
	must(t, err)
	for _, tt := range []struct {
		name                           string
		role                           membership.Role
		external, down, lost, two, pod bool
		want                           string // in the error, or in what the backup's header says
	}{
		{name: "a server", role: membership.Server, want: "37 bytes of a [192.0.2.1 fd00::1], w []; warnings []"},
		{name: "an external datastore", role: membership.Server, external: true, down: true, want: "0 bytes of ; warnings [the cluster's objects are in an external"},
		{name: "the store is down", role: membership.Server, down: true, want: "ask the store"},
		{name: "the key of Secrets is lost", role: membership.Server, lost: true, want: "could not be restored"},
		{name: "two at once", role: membership.Server, two: true, want: "another backup is being written"},
		{name: "an agent without volumes", role: membership.Agent, want: "back up the cluster on a server"},
		{name: "a server with a static pod", role: membership.Server, pod: true, want: "format 2, static pods [scale.yaml]"},
		{name: "a server without one, for release 0.1.0", role: membership.Server, want: "format 1, static pods []"},
		{name: "an agent with a static pod", role: membership.Agent, pod: true, want: "static pods [scale.yaml]"},
		{name: "a witness", role: membership.Witness, want: "a witness has neither"},
		{name: "no cluster", want: "belongs to no cluster yet"},
	} {
		root := t.TempDir()
		files := map[string][]byte{release.Path: []byte("{}"), sources.Effective: []byte("hostname: a\n")}
		if tt.pod {
			files[layout.StaticPodDir+"/scale.yaml"] = []byte("kind: Pod")
		}
		if tt.role != "" {
			m := membership.Membership{Role: tt.role, Node: "a", Servers: []string{"192.0.2.1:6443"}, Settings: membership.DefaultSettings()}
			if tt.role != membership.Agent {
				m.StorePeers = []string{"192.0.2.1:2380"}
			}
			if tt.external {
				m.Settings.Datastore = "postgres"
			}
			files[membership.Path], err = m.Encode()
			must(t, err)
		}
		for path, data := range files {
			must(t, errors.Join(os.MkdirAll(filepath.Dir(root+path), 0o700), os.WriteFile(root+path, data, 0o600)))
		}
		_, err := pki.EnsureCAs(pki.Options{Dir: root + layout.ServerTLSDir})
		must(t, err)
		if !tt.lost {
			must(t, pki.EnsureEncryption(root+atrest.Path, time.Now()))
		}
		if !tt.down {
			serveStore(t, root+"/s")
		}
		other := flock.New(root + lockPath)
		if tt.two {
			must(t, other.Lock())
		}
		var file bytes.Buffer
		m := Machine{Root: root, Store: storeapi.At(root + "/s"), Progress: io.Discard}
		_, err = m.Write(t.Context(), &file, backup.Keys{Recipients: []string{id.Recipient().String()}})
		must(t, other.Close())
		got := fmt.Sprint(err)
		if err == nil {
			b, err := backup.Open(&file, backup.Identities{id})
			must(t, err)
			var members []string
			for _, m := range b.Header.Members {
				members = append(members, fmt.Sprint(m.Name, " ", m.Hosts))
			}
			got = fmt.Sprintf("%d bytes of %s; warnings %v", b.Header.StoreBytes, strings.Join(members, ", "), b.Header.Warnings)
			got += fmt.Sprintf("; format %d, static pods %v", b.Header.Format, b.Header.StaticPods)
			if len(b.Header.Recipients) != 1 || len(b.Header.LeftOut) == 0 {
				t.Errorf("%s: the header %+v does not name its recipient, and what it leaves out", tt.name, b.Header)
			}
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s; want %s", tt.name, got, tt.want)
		}
	}
}

func TestAddScope(t *testing.T) {
	const own, shared = volumes.Dir + "/pvc-1_shop_db", "/var/lib/nas/pvc-1_shop_db"
	for _, tt := range []struct {
		name       string
		volume     volumes.Volume // the zero value: there is no list
		exists     string
		agent      bool
		taken      bool
		incomplete bool
		warning    string
	}{
		{name: "a claim", volume: volumes.Volume{Node: "a", Path: own, Backup: true}, exists: own, taken: true},
		{name: "opted out", volume: volumes.Volume{Node: "a", Path: own}, exists: own},
		{name: "its directory is missing", volume: volumes.Volume{Node: "a", Path: own, Backup: true}, incomplete: true, warning: "shop/db is not in this backup"},
		{name: "a directory of another kind", volume: volumes.Volume{Node: "a", Path: "/etc", Backup: true}, exists: "/etc", incomplete: true, warning: "was not made for"},
		{name: "on another machine", volume: volumes.Volume{Node: "b", Path: own, Backup: true}},
		{name: "on another machine, seen by an agent", volume: volumes.Volume{Node: "b", Path: own, Backup: true}, agent: true},
		{name: "another machine's, on a file server", volume: volumes.Volume{Node: "b", Path: shared, Backup: true}, exists: shared},
		{name: "just renamed", volume: volumes.Volume{Node: "old", Path: own, Backup: true}, exists: own, taken: true, warning: "bound to old"},
		{name: "no list yet", exists: own, incomplete: true, warning: "has not listed"},
		{name: "no volumes at all"},
	} {
		m := Machine{Root: t.TempDir()}
		err := errors.Join(os.MkdirAll(m.Root+tt.exists, 0o700), os.MkdirAll(filepath.Dir(m.Root+volumes.ListPath), 0o700))
		if v := tt.volume; v.Path != "" {
			v.Name, v.Namespace, v.Claim = "pvc-1", "shop", "db"
			err = errors.Join(err, volumes.List{Node: "a", Volumes: []volumes.Volume{v}}.Save(m.Root+volumes.ListPath))
		}
		h := backup.Header{Node: "a", Cluster: !tt.agent}
		if err := errors.Join(err, m.addScope(&h)); err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(h.Warnings, "; ")
		wrongWarning := !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != ""
		if (len(h.Volumes) == 1) != tt.taken || h.Incomplete != tt.incomplete || wrongWarning {
			t.Errorf("%s: volumes %v, incomplete %v, warnings %q; want taken %v, incomplete %v, %q",
				tt.name, h.Volumes, h.Incomplete, warnings, tt.taken, tt.incomplete, tt.warning)
		}
	}
}
