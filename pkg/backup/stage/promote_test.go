package stage

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/split"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/store/offline"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func TestChoosePromotion(t *testing.T) {
	const (
		volume   = layout.VolumesDir + "/pvc-1_shop_db"
		files    = "store config/restored.yaml config.d/zz-promoted.yaml "
		promoted = files + "pod-manifests/scale.yaml server node; as a"
	)
	keys, strangers := newKeys(t), newKeys(t)
	has := func(paths ...string) func(string) bool {
		return func(path string) bool { return path == layout.VolumesDir || slices.Contains(paths, path) }
	}
	type input struct {
		m Machine
		r Request
		h backup.Header
	}
	for _, tt := range []struct {
		name   string
		change func(*input)
		want   string
	}{
		{"an agent", func(*input) {}, promoted + "; shop/db"},
		{"it has the volume", func(in *input) { in.m.HasDir = has(volume) }, promoted + "; this machine has its files already"},
		{"it has the static pod", func(in *input) { in.m.HasDir = has(layout.StaticPodDir + "/scale.yaml") },
			files + "server node; as a; shop/db; this machine has its own of that name"},
		{"in clear", func(in *input) { in.m.Encrypted = false }, promoted + "; shop/db; whoever takes the disk has them"},
		{"during a CA rotation", func(in *input) { in.m.ServerCAs = []*x509.Certificate{strangers.ServerCA(), keys.ServerCA()} }, promoted + "; shop/db"},
		{"another cluster", func(in *input) { in.m.ServerCAs = []*x509.Certificate{strangers.ServerCA()} }, "error: this agent does not trust"},
		{"an agent's backup", func(in *input) { in.h.Cluster = false }, "error: this is the backup of the agent a"},
		{"a forged static pod", func(in *input) { in.h.StaticPods = []string{"../storage"} }, "error: not a backup"},
		{"a small board", func(in *input) { in.m.Memory = 430 << 20 }, "error: a server needs 1 GiB"},
		{"an older Kubernetes", func(in *input) { in.m.Kubernetes = "v1.36.9" }, "error: the backup is of Kubernetes"},
		{"a server", func(in *input) { in.m.Membership.Role = membership.Server }, "error: --promote is for an agent"},
		{"a witness", func(in *input) { in.m.Membership.Role = membership.Witness }, "error: --promote is for an agent"},
		{"a blank machine", func(in *input) { in.m.Membership = nil }, "error: --promote is for an agent"},
		{"joining", func(in *input) { in.r.Join = "h" }, "error: --promote goes with neither"},
		{"volumes only", func(in *input) { in.r.VolumesOnly = true }, "error: --promote goes with neither"},
	} {
		in := input{
			Machine{
				Name: "till", Kubernetes: "v1.37.3", Membership: &membership.Membership{Role: membership.Agent}, HasDir: has(),
				ServerCAs: []*x509.Certificate{keys.ServerCA()}, Memory: 920 << 20, Encrypted: true,
			},
			Request{Promote: true},
			backup.Header{
				Node: "a", Cluster: true, Kubernetes: "v1.37.3", StaticPods: []string{"scale.yaml"},
				Volumes: []backup.Volume{{Name: "pvc-1", Namespace: "shop", Claim: "db", Path: volume}},
			},
		}
		tt.change(&in)
		c, err := Choose(&backup.Reader{Keys: keys, Header: in.h, Membership: &membership.Membership{Node: "a", Founded: true}}, in.m, in.r)
		if got := describe(c, err); got != tt.want && (err == nil || !strings.HasPrefix(got, tt.want)) {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

func TestPromotedConfig(t *testing.T) {
	const (
		servers, agents = "secret-of-the-servers", "secret-of-the-agents"
		joins           = "server_url: 'https://10.0.0.2:6443', token: "
		till            = "{hostname: till, cairn: {role: agent, " + joins + agents + ", labels: {lane: one}}}"
		office          = `{hostname: office, cairn: {token: ` + servers + `, agent_token: ` + agents + `, labels: {db: here}, taints: ["a=b:NoSchedule"],
  cluster: {virtual_ip: 10.0.0.100, node_ip: [10.0.0.2]}, network: {interfaces: {eth0: {addresses: [10.0.0.2/24]}}}, encryption: {tpm: true},
  backup: {folder: /var/lib/usb, passphrase: oven tulip gravel monday}}}`
		whole = "till server  " + servers + " " + agents + " map[db:here lane:one] 10.0.0.100 /var/lib/usb"
	)
	for _, tt := range []struct {
		name, server, own string
		file              string // of own; default: the seed
		onlyRole          bool
		want, note        string
	}{
		{name: "the first server", server: office, own: till, want: whole},
		{name: "the agent's file is in config.d", server: office, own: till, file: sources.Dir + "/till.yaml", want: whole},
		{name: "the agent's file is k3OS's", server: office, own: "{hostname: till, k3os: {" + joins + agents + ", labels: {lane: one}}}", want: whole},
		{name: "only the role", server: office, own: till, onlyRole: true, want: "till server  " + servers + " " + agents + " map[lane:one]  "},
		{name: "a server without a token", own: till, want: "till server    map[lane:one]  "},
		{name: "a further server", server: "cairn: {role: server, " + joins + servers + "}", own: till,
			want: "till server https://10.0.0.2:6443 " + servers + "  map[lane:one]  "},
		{name: "a generated name", server: "hostname: office", own: "cairn: {" + joins + agents + "}", want: " server    map[]  "},
		{name: "a label of both", server: "cairn: {labels: {lane: none}}", own: till, want: "till server    map[lane:one]  ", note: "label lane"},
		{name: "commands", server: "run_cmd: [mount /dev/sdb /opt]", own: till, want: "till server    map[lane:one]  ", note: "run_cmd"},
		{name: "a file that sorts later", server: office, own: till, file: sources.Dir + "/zzz.yaml", want: "error: " + sources.Dir + "/zzz.yaml would win"},
		{name: "k3s's arguments", own: "k3os: {k3s_args: [--server, 'https://10.0.0.2:6443', --token, " + agents + "]}", want: "error: k3s's arguments"},
	} {
		own := config.Source{Name: "seed", Data: []byte(tt.own)}
		if tt.file != "" {
			own.Name = tt.file
		}
		p, err := promoteConfig(&backup.Reader{Header: backup.Header{Node: "office"}, Config: []byte(tt.server)}, []config.Source{own}, tt.onlyRole)
		if err != nil {
			if !strings.HasPrefix("error: "+err.Error(), tt.want) {
				t.Errorf("%s: %v; want %s", tt.name, err, tt.want)
			}
			continue
		}
		c, _, err := config.Merge([]config.Source{{Name: sources.Restored, Data: p.settings}, own, {Name: layout.StateDir + "/" + config.PromotedFile, Data: p.role}})
		must(t, err)
		k := c.Cairn
		got := fmt.Sprintf("%s %s %s %s %s %v %s %s", c.Hostname, c.EffectiveRole(), k.ServerURL, k.Token, k.AgentToken, k.Labels, k.Cluster.VirtualIP, k.Backup.Folder)
		if notes := strings.Join(p.notes, "\n"); got != tt.want || !strings.Contains(notes, tt.note) || (notes == "") != (tt.note == "") {
			t.Errorf("%s:\n got %s; notes %q\nwant %s; a note on %q", tt.name, got, notes, tt.want, tt.note)
		}
		if len(k.Taints)+len(k.Network.Interfaces)+len(k.Cluster.NodeIP)+len(c.RunCmd) > 0 || k.Encryption.Wanted() {
			t.Errorf("%s: the agent takes what belongs to the server's machine:\n%s", tt.name, p.settings)
		}
	}
}

// newAgent returns the promotion of an agent whose files are in a temporary directory. It trusts the CA of keys.
func newAgent(t *testing.T, keys backup.ClusterKeys, kubernetes string) Restore {
	root := t.TempDir()
	member, err := (&membership.Membership{Role: membership.Agent, Node: "till", Servers: []string{"joined:6443"}, Settings: membership.DefaultSettings()}).Encode()
	must(t, err)
	running, err := json.Marshal(release.Info{Kubernetes: kubernetes})
	must(t, err)
	list, err := json.Marshal(volumes.List{Node: "till", Volumes: []volumes.Volume{
		{Name: "pvc-new", Namespace: "shop", Claim: "coupons", Node: "till"}, {Name: "pvc-far", Namespace: "shop", Claim: "scans", Node: "other"},
	}})
	must(t, err)
	for path, text := range map[string]string{
		release.Path: string(running), meminfo.Path: "MemTotal: 2000000 kB\n", layout.RunDir + "/any": "",
		sources.Owner:   "cairn: {server_url: 'https://joined:6443', token: secret-of-the-agents}",
		membership.Path: string(member), volumes.ListPath: string(list),
		layout.AgentTLSDir + "/server-ca.crt": string(keys["server/tls/server-ca.crt"]),
		layout.NodeDir + "/servers.json":      `{"servers": ["latest:6443"]}`,
		layout.NodeDir + "/identity.pem":      "an agent's", layout.NodeDir + "/offline.json.gz": "its pods",
		layout.VolumesDir + "/pvc-new_shop_coupons/today": "live", layout.ContainerdDir + "/image": "pulled",
	} {
		must(t, os.MkdirAll(filepath.Dir(root+path), 0o700))
		must(t, os.WriteFile(root+path, []byte(text), 0o600))
	}
	network := networkOf(nil)
	network.Find = func(context.Context) []string { return []string{"nearby:6443"} }
	return Restore{
		Request: Request{Promote: true}, FromSeed: true, // there is no init to ask
		Root: root, Store: (*oldStore)(nil).ask, Tool: offline.Tool{Program: "true"}, Network: network, Progress: io.Discard,
		Confirm: func(backup.Header, Choice) error { return nil },
	}
}

func frozenBackup(t *testing.T) *backup.Reader {
	b, err := backup.Open(bytes.NewReader(frozen.Read(t, "backup/1.0/server.age")),
		backup.PassphraseIdentity(func() (string, error) { return "oven tulip gravel monday", nil }))
	must(t, err)
	return b
}

func TestPromotionNeedsDeadServers(t *testing.T) {
	keys, strangers := newKeys(t), newKeys(t)
	b := &backup.Reader{Keys: keys, Membership: new(membership.Membership), Header: backup.Header{
		Cluster: true, Members: []backup.Member{{Name: "a", Hosts: []string{"first"}}, {Name: "b", Hosts: []string{"second"}}},
	}}
	for _, host := range []string{"joined", "latest", "nearby", "first", "second"} {
		for _, tt := range []struct {
			keys         backup.ClusterKeys
			force, split bool
		}{{keys: keys, split: true}, {keys: keys, force: true}, {keys: strangers}} {
			r := newAgent(t, keys, "")
			r.Force, r.Network.Probe = tt.force, networkOf(map[string]backup.ClusterKeys{host: tt.keys}).Probe
			m, err := r.machine(t.Context())
			must(t, err)
			if _, err = r.prepare(t.Context(), b, m); errors.Is(err, ErrSplit) != tt.split || !tt.split && err != nil {
				t.Errorf("a server at %s, force %v: %v; want a refusal: %v", host, tt.force, err, tt.split)
			}
		}
	}
}

// TestPromotion promotes an agent from a backup of 0.1.0, with a power cut after each of the boot's steps in turn.
func TestPromotion(t *testing.T) {
	for done, steps := 0, 1; done <= steps; done++ {
		b := frozenBackup(t)
		r := newAgent(t, b.Keys, b.Header.Kubernetes)
		r.Open = func() (*backup.Reader, error) { return b, nil }
		result, err := r.Stage(t.Context())
		must(t, err)
		notes := strings.Join(result.Notes, "\n")
		if !result.Promoted || !strings.Contains(notes, "shop/coupons is newer") || strings.Contains(notes, "scans") {
			t.Errorf("Stage = %+v; want a promotion that names the agent's own newer claim", result)
		}
		if role := membership.RoleOf(r.Root+membership.Path, ""); role != membership.Agent {
			t.Errorf("before the reboot the role is %q", role)
		}
		plan, err := restore.Load(r.Root)
		must(t, err)
		steps = len(plan.Paths)
		cut := plan
		cut.Paths = plan.Paths[:done]
		must(t, errors.Join(cut.PlaceFiles(r.Root), plan.PlaceFiles(r.Root), plan.PlaceVolumes(r.Root), plan.Remove(r.Root)))

		all, _, err := sources.Next(r.Root)
		must(t, err)
		c, _, err := config.Merge(all)
		must(t, err)
		predecessors, err := split.Predecessors(r.Root + layout.StateDir)
		must(t, err)
		read := func(path string) string { data, _ := os.ReadFile(r.Root + path); return string(data) }
		got := fmt.Sprintf("%s %s %q %v %q", membership.RoleOf(r.Root+membership.Path, ""), c.EffectiveRole(), c.Cairn.ServerURL,
			slices.Equal(predecessors, []string{b.Membership.Identity}), []string{
				read(layout.NodeDir + "/identity.pem"), read(layout.NodeDir + "/servers.json"), read(layout.NodeDir + "/offline.json.gz"),
				read(layout.VolumesDir + "/pvc-new_shop_coupons/today"), read(layout.ContainerdDir + "/image"),
			})
		if want := `server server "" true ["" "" "its pods" "live" "pulled"]`; got != want || c.Cairn.Token == "secret-of-the-agents" {
			t.Errorf("after a cut behind step %d:\n got %s\nwant %s, and not the agent's token", done, got, want)
		}
	}
}

func TestNewest(t *testing.T) {
	keys, strangers := newKeys(t), newKeys(t)
	own, err := age.GenerateX25519Identity()
	must(t, err)
	other, err := age.GenerateX25519Identity()
	must(t, err)
	made := func(keys backup.ClusterKeys, to *age.X25519Identity) []byte {
		s := backup.Source{Header: backup.Header{Node: "a", Cluster: keys != nil}, Keys: keys, Dir: t.TempDir()}
		s.Membership, err = (&membership.Membership{Role: membership.Server, Node: "a", Founded: true, Settings: membership.DefaultSettings()}).Encode()
		must(t, err)
		var file bytes.Buffer
		_, err = backup.Write(t.Context(), &file, backup.Keys{Recipients: []string{to.Recipient().String()}}, s)
		must(t, err)
		return file.Bytes()
	}
	const older, wanted, newer = "cairn-a-20270101T000000Z-00000001-1.age", "cairn-a-20270102T000000Z-00000001-2.age", "cairn-b-20270103T000000Z-00000002-1.age"
	good := made(keys, own)
	for _, tt := range []struct {
		name  string
		files map[string][]byte
		want  string
	}{
		{"one server", map[string][]byte{older: good, wanted: good}, wanted},
		{"two servers", map[string][]byte{wanted: good, newer: good}, newer},
		{"an agent's is newer", map[string][]byte{wanted: good, newer: made(nil, own)}, wanted},
		{"one with another key is newer", map[string][]byte{wanted: good, newer: made(nil, other)}, wanted},
		{"a blank replacement's is newer", map[string][]byte{wanted: good, newer: made(strangers, own)}, wanted},
		{"a damaged one is newer", map[string][]byte{wanted: good, newer: good[:300]}, newer + ": "},
		{"none fits", map[string][]byte{newer: made(nil, own)}, "found no backup"},
	} {
		dir := t.TempDir()
		for name, data := range tt.files {
			must(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
		}
		folder, err := target.Open(&config.Config{Cairn: config.Cairn{Backup: config.Backup{Folder: dir}}}, func() {})
		must(t, err)
		f, err := newAgent(t, keys, "").Newest(t.Context(), folder, backup.Identities{own})
		if f.Name != tt.want && (err == nil || strings.HasSuffix(tt.want, ".age") || !strings.HasPrefix(err.Error(), tt.want)) {
			t.Errorf("%s: Newest = %s, %v; want %s", tt.name, f.Name, err, tt.want)
		}
	}
}

func TestHubAndFleetOutliveTheirServer(t *testing.T) {
	token := "K10" + strings.Repeat("5f", 32) + "::a:" + strings.Repeat("x", 32)
	b := &backup.Reader{Header: backup.Header{Node: "office"}, Config: []byte("cairn: {hub: {port: 8443}, fleet: {url: 'https://hub', token: '" + token + "'}}")}
	promoted, err := promoteConfig(b, []config.Source{{Name: "seed", Data: []byte("cairn: {server_url: 'https://10.0.0.2:6443', token: a}")}}, false)
	restored, err2 := Config(b, nil)
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	for _, text := range [][]byte{promoted.settings, restored} {
		c, err := config.Parse("new", text)
		if err != nil || c.Cairn.Hub.Port != 8443 || !reflect.DeepEqual(c.Cairn.Fleet, config.Fleet{URL: "https://hub", Token: token}) {
			t.Errorf("the new server lacks the hub or the fleet: %v\n%s", err, text)
		}
	}
}
