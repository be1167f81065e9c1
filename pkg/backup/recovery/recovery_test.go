//go:build linux

package recovery

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/limit"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shop is a cluster whose node "dead" has died, as the server "hub" reaches it. It has a real Receiver, and a real target.
type shop struct {
	t        *testing.T
	target   string
	keys     backup.ClusterKeys
	identity *age.X25519Identity
	receiver Receiver
	losses   []volumes.Loss
	backups  int

	answers bool
	looks   []volumes.Loss // at the pods
	onSend  func()
	sent    bytes.Buffer // the last excerpt
}

func newKeys(t *testing.T) backup.ClusterKeys {
	dir := t.TempDir()
	_, err := pki.EnsureCAs(pki.Options{Dir: dir + "/server/tls"})
	must(t, err)
	must(t, pki.EnsureEncryption(dir+"/server/encryption.yaml", time.Now()))
	keys, err := backup.LoadClusterKeys(dir)
	must(t, err)
	return keys
}

// newShop has a Loss for each word of losses, with commas between its claims. The claim cache has opted out of backups.
func newShop(t *testing.T, losses string) *shop {
	if os.Getuid() != 0 {
		t.Skip("needs root, to set the owners of files")
	}
	id, err := age.GenerateX25519Identity()
	must(t, err)
	s := &shop{t: t, target: t.TempDir(), keys: newKeys(t), identity: id, looks: []volumes.Loss{{}}}
	s.receiver = Receiver{List: volumes.List{Node: "hub", Dirs: []string{t.TempDir()}}, Lock: filepath.Join(t.TempDir(), "lock")}
	if err := unix.Mount("tmpfs", s.dir(), "tmpfs", 0, "size=20m"); err != nil {
		t.Skipf("needs a disk of its own: %v", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(s.dir(), unix.MNT_DETACH)) })
	for claims := range strings.FieldsSeq(losses) {
		l := volumes.Loss{Dead: true, OnServer: true, To: "hub"}
		for claim := range strings.SplitSeq(claims, ",") {
			l.Volumes = append(l.Volumes, s.volume(claim))
		}
		s.losses = append(s.losses, l)
	}
	return s
}

func (s *shop) dir() string { return s.receiver.List.Dirs[0] }

func (s *shop) volume(claim string) volumes.Volume {
	name := "pvc-" + claim
	path := filepath.Join(s.dir(), volumes.DirectoryName(name, "shop", claim))
	return volumes.Volume{Name: name, Namespace: "shop", Claim: claim, Node: "dead", Path: path, Backup: claim != "cache"}
}

// made describes a backup. The file "day" of each of its volumes has the backup's number, which begins at 1.
type made struct {
	node, claims          string
	byAgent, byStrangers  bool
	otherKey, cut, broken bool
	used, zeros           int64 // the size that it tells, and that of one more file
}

func (s *shop) backUp(m made) (path string) {
	s.backups++
	when := time.Date(2027, 1, 20-s.backups, 0, 0, 0, 0, time.UTC) // its clock runs backwards
	source := backup.Source{
		Dir: s.t.TempDir(), Config: []byte("token: tulip"), Keys: s.keys, Header: backup.Header{Time: when, Node: m.node, Cluster: !m.byAgent},
	}
	if m.byStrangers {
		source.Keys = newKeys(s.t)
	}
	var err error
	source.Membership, err = (&membership.Membership{Role: membership.Server, Node: m.node, Founded: true, Settings: membership.DefaultSettings()}).Encode()
	must(s.t, err)
	for claim := range strings.FieldsSeq(m.claims) {
		v := s.volume(claim)
		source.Header.Volumes = append(source.Header.Volumes, backup.Volume{Name: v.Name, Namespace: v.Namespace, Claim: claim, Path: v.Path, UsedBytes: m.used})
	}
	source.Volumes = func(_ context.Context, w *tar.Writer) error {
		for _, v := range source.Header.Volumes {
			dir, noise := "volumes/"+v.Name+"/", make([]byte, 300<<10) // several chunks of age
			_, _ = rand.Read(noise)
			must(s.t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: dir, Mode: 0o700}))
			for name, data := range map[string][]byte{"day": fmt.Append(nil, s.backups), "noise": noise, "zeros": bytes.Repeat([]byte("0"), int(m.zeros))} {
				must(s.t, w.WriteHeader(&tar.Header{Name: dir + name, Mode: 0o600, Size: int64(len(data))}))
				_, err := w.Write(data)
				must(s.t, err)
			}
		}
		return nil
	}
	to := s.identity
	if m.otherKey {
		to, err = age.GenerateX25519Identity()
		must(s.t, err)
	}
	var file bytes.Buffer
	_, err = backup.Write(s.t.Context(), &file, backup.Keys{Recipients: []string{to.Recipient().String()}}, source)
	must(s.t, err)
	if m.cut {
		file.Truncate(file.Len() - 10)
	}
	if m.broken {
		file.Reset()
	}
	path = filepath.Join(s.target, target.Name(m.node, when, fmt.Sprintf("%08x", m.node[0]), s.backups))
	must(s.t, os.WriteFile(path, file.Bytes(), 0o600))
	return path
}

func (s *shop) Losses(_ context.Context, ref, _ string) ([]volumes.Loss, error) {
	if ref == "dead" {
		return s.losses, nil
	}
	now := s.looks[:1]
	if len(s.looks) > 1 {
		s.looks = s.looks[1:]
	}
	return now, nil
}

func (s *shop) Answers(context.Context, string) bool { return s.answers }

func (s *shop) Send(ctx context.Context, _ string, excerpt io.Reader, id string) error {
	if s.sent.Reset(); id != "" && s.onSend != nil {
		s.onSend()
	}
	return s.receiver.Receive(ctx, io.TeeReader(excerpt, &s.sent), id)
}

func (s *shop) Rebind(_ context.Context, l volumes.Loss, id string) error {
	for _, v := range l.Volumes {
		if placed, err := s.receiver.List.PlaceRecovered(v, id); !placed || err != nil {
			s.t.Errorf("%s is bound without its files: %v", v.Claim, err)
		}
	}
	return nil
}

func (s *shop) recovery(r Request) Recovery {
	r.Ref = "dead"
	return Recovery{
		Request: r, Cluster: s, Own: "hub", Progress: io.Discard, Confirm: func([]Volume) error { return nil },
		Library: &Library{Source: target.Folder(s.target), Identities: backup.Identities{s.identity}, Keys: s.keys, Meter: io.Discard, Notes: io.Discard},
	}
}

// disk returns CLAIM=DAY for all that is on the new machine's disk.
func (s *shop) disk() string {
	files, err := os.ReadDir(s.dir())
	must(s.t, err)
	var all []string
	for _, f := range files {
		day, _ := os.ReadFile(filepath.Join(s.dir(), f.Name(), "day")) // an empty volume has none
		all = append(all, fmt.Sprintf("%s=%s", regexp.MustCompile(`^pvc-.*_`).ReplaceAllString(f.Name(), ""), day))
	}
	return strings.Join(all, " ")
}

func TestRun(t *testing.T) {
	type backups = []made
	dead := func(claims string) made { return made{node: "dead", claims: claims} }
	onAgent := func(s *shop) { s.losses[0].OnServer = false }
	deleted := func(s *shop) { s.losses[0].OnServer, s.losses[0].Volumes[0].NodeGone = false, true }
	onLivingAgent := func(s *shop) { s.losses[0].OnServer, s.losses[0].Dead, s.losses[0].To = false, false, "dead" }
	for _, tt := range []struct {
		name, losses string
		backups      backups
		request      Request
		prepare      func(*shop)
		want, says   string
	}{
		{name: "the newest, whatever the clock said", losses: "db", backups: backups{dead("db"), dead("db")}, want: "db=2"},
		{name: "the newest lacks it", losses: "db", backups: backups{dead("db"), dead("")}, want: "db=1"},
		{name: "the newest is cut short", losses: "db", backups: backups{dead("db"), {node: "dead", claims: "db", cut: true}}, want: "db=1"},
		{name: "the newest is empty", losses: "db", backups: backups{dead("db"), {node: "dead", broken: true}}, want: "db=1"},
		{name: "all are damaged", losses: "db", backups: backups{{node: "dead", claims: "db", cut: true}}, says: "no usable backup has shop/db"},
		{name: "the newest has another key", losses: "db", backups: backups{dead("db"), {node: "dead", otherKey: true}}, says: "does not decrypt"},
		{name: "a wrong key starts nothing empty", losses: "db", backups: backups{{node: "dead", otherKey: true}}, request: Request{AllowEmpty: true}, says: "does not decrypt"},
		{name: "a pod's claims are of one moment", losses: "db,wal mail", backups: backups{dead("db wal mail"), dead("db mail")}, want: "db=1 mail=2 wal=1"},
		{name: "a pod's claims come together or not", losses: "db,wal mail", backups: backups{dead("db mail")}, want: "mail=1", says: "not all.*has shop/wal.*--allow-empty"},
		{name: "one of them may start empty", losses: "db,wal", backups: backups{dead("db")}, request: Request{AllowEmpty: true}, want: "db=1 wal="},
		{name: "a pod's cache starts empty", losses: "db,cache", backups: backups{dead("db")}, want: "cache= db=1"},
		{name: "a cache of its own stays", losses: "db cache", backups: backups{dead("db")}, want: "db=1", says: "^<nil>.*opted out"},
		{name: "no backup", losses: "db", says: "nothing was changed.*recover shop/db --allow-empty"},
		{name: "no backup, and empty will do", losses: "db", request: Request{AllowEmpty: true}, want: "db="},
		{name: "no drive", losses: "db", request: Request{AllowEmpty: true}, prepare: func(s *shop) { s.target += "/none" }, says: "mounted"},
		{name: "a dry run", losses: "db", backups: backups{dead("db")}, request: Request{DryRun: true}},
		{name: "the machine answers", losses: "db", backups: backups{dead("db")}, prepare: func(s *shop) { s.answers = true }, says: "dead is not dead"},
		{name: "it answers, but its Node is deleted", losses: "db", backups: backups{dead("db")}, want: "db=1", prepare: func(s *shop) {
			s.answers, s.losses[0].Volumes[0].NodeGone = true, true
		}},
		{name: "no node fits", losses: "db", backups: backups{dead("db")}, says: "cordoned", prepare: func(s *shop) {
			s.losses[0].To, s.losses[0].Obstacle = "", "hub is cordoned"
		}},
		{name: "too little room", losses: "db mail", backups: backups{{node: "dead", claims: "db mail", used: 10 << 20}}, says: "needs 20 MiB.*can spare 18"},
		{name: "larger than it says", losses: "db", backups: backups{{node: "dead", claims: "db", zeros: 40 << 20}}, says: "no space|" + limit.ErrNoRoom.Error()},
		{name: "the new machine has a copy", losses: "db", backups: backups{dead("db")}, want: "db=", says: "volumes move shop/db hub", prepare: func(s *shop) {
			must(s.t, os.Mkdir(s.volume("db").Path, 0o700))
		}},
		{name: "after a power cut", losses: "db", backups: backups{dead("db")}, want: "db=1", prepare: func(s *shop) {
			must(s.t, os.Mkdir(volumes.StagedPath("pvc-db", s.volume("db").Path, "0badf00d"), 0o700))
		}},
		{name: "an agent's own backup", losses: "db", backups: backups{{node: "dead", claims: "db", byAgent: true}}, prepare: onAgent, want: "db=1"},
		{name: "it was on another server before", losses: "db", backups: backups{{node: "old", claims: "db"}, {node: "till", otherKey: true}}, want: "db=1"},
		{name: "another server has an old copy", losses: "db", backups: backups{{node: "old", claims: "db"}, dead("db")}, want: "db=2"},
		{name: "a till's backup counts for no other", losses: "db", backups: backups{{node: "till", claims: "db", byAgent: true}}, prepare: onAgent, says: "no usable"},
		{name: "a server's name without its keys", losses: "db", want: "db=1", backups: backups{
			dead("db"), {node: "dead", claims: "db", byAgent: true}, {node: "dead", claims: "db", byStrangers: true},
		}},
		{name: "a deleted server's name without its keys", losses: "db", want: "db=1", prepare: deleted, backups: backups{
			dead("db"), {node: "dead", claims: "db", byAgent: true},
		}},
		{name: "a deleted agent's own backup", losses: "db", backups: backups{{node: "dead", claims: "db", byAgent: true}}, prepare: deleted, want: "db=1"},
		{name: "a till misses what a server had", losses: "db", backups: backups{{node: "old", claims: "db"}}, prepare: onLivingAgent, says: "add --to dead"},
		{name: "the owner agrees to that", losses: "db", backups: backups{{node: "old", claims: "db"}}, prepare: onLivingAgent, request: Request{To: "dead"}, want: "db=1"},
		{name: "a till chose the path", losses: "db", backups: backups{dead("db")}, says: "does not keep volumes in", prepare: func(s *shop) {
			s.losses[0].Volumes[0].Path = filepath.Join(s.t.TempDir(), "pvc-db")
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newShop(t, tt.losses)
			for _, m := range tt.backups {
				s.backUp(m)
			}
			if tt.prepare != nil {
				tt.prepare(s)
			}
			result, err := s.recovery(tt.request).Run(t.Context())
			if err == nil {
				err = result.Err()
			}
			said := fmt.Sprint(err, " ", result.Skipped)
			if tt.says == "" && said != "<nil> []" || !regexp.MustCompile(tt.says).MatchString(said) {
				t.Errorf("Run says %s; want %q", said, tt.says)
			}
			if got := s.disk(); got != tt.want {
				t.Errorf("the disk has %q; want %q", got, tt.want)
			}
		})
	}
}

// TestNamedFile also checks that the new machine gets nothing but its volume.
func TestNamedFile(t *testing.T) {
	s := newShop(t, "db")
	older := s.backUp(made{node: "dead", claims: "db cards"})
	s.backUp(made{node: "dead", claims: "db"})
	r := s.recovery(Request{})
	var err error
	r.Library.Source, err = SourceAt(older)
	must(t, err)
	_, err = r.Run(t.Context())
	if must(t, err); s.disk() != "db=1" {
		t.Errorf("the disk has %q; want db=1", s.disk())
	}
	plain, err := zstd.NewReader(&s.sent)
	must(t, err)
	defer plain.Close()
	excerpt, err := io.ReadAll(plain)
	must(t, err)
	if found := regexp.MustCompile(`tulip|PRIVATE KEY|secret:|cards`).Find(excerpt); found != nil || !bytes.Contains(excerpt, []byte("pvc-db/day")) {
		t.Errorf("the excerpt has %q, or lacks the volume", found)
	}
}

func TestOwnerAgreesToOlderData(t *testing.T) {
	s := newShop(t, "db")
	older := s.backUp(made{node: "dead", claims: "db"})
	newer := s.backUp(made{node: "dead", claims: "db", cut: true})
	r, refusal := s.recovery(Request{}), errors.New("too old")
	var asked []string
	r.Confirm = func(all []Volume) error {
		if asked = append(asked, filepath.Join(s.target, all[0].Backup)); len(asked) > 1 {
			return refusal
		}
		return nil
	}
	if _, err := r.Run(t.Context()); !errors.Is(err, refusal) || !slices.Equal(asked, []string{newer, older}) || s.disk() != "" {
		t.Errorf("Run = %v after questions for %v, and the disk has %q; want a question for each backup, and no change", err, asked, s.disk())
	}
}

func TestInterrupt(t *testing.T) {
	s := newShop(t, "db")
	s.backUp(made{node: "dead", claims: "db"})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s.onSend = cancel
	if _, err := s.recovery(Request{AllowEmpty: true}).Run(ctx); err == nil || s.disk() != "" {
		t.Errorf("Run = %v, and the disk has %q; want an error, and nothing", err, s.disk())
	}
	if _, err := s.recovery(Request{}).Run(t.Context()); err != nil || s.disk() != "db=1" {
		t.Errorf("the second Run = %v, and the disk has %q; want db=1", err, s.disk())
	}
}

func TestAwaitPods(t *testing.T) {
	none, starts, runs := volumes.Loss{}, volumes.Loss{Pods: 1, Unready: []string{"shop/db-0"}}, volumes.Loss{Pods: 1}
	for _, tt := range []struct {
		name  string
		looks []volumes.Loss // the last one stays
		want  []string
	}{
		{"it starts", []volumes.Loss{starts, runs}, nil},
		{"its controller is slow, and it never gets ready", []volumes.Loss{none, none, none, none, none, starts}, starts.Unready},
		{"it is scaled to zero", []volumes.Loss{none}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := Recovery{Cluster: &shop{looks: tt.looks}, Progress: io.Discard}
			before := []volumes.Loss{{Pods: 1, Volumes: []volumes.Volume{{Namespace: "shop", Claim: "db"}}}}
			if got, err := r.awaitPods(t.Context(), []Volume{{Claim: "shop/db"}}, before); err != nil || !slices.Equal(got, tt.want) {
				t.Errorf("%s: awaitPods = %v, %v; want %v", tt.name, got, err, tt.want)
			}
		})
	}
}
