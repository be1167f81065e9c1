package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/crypto/nacl/secretbox"
	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/proto"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newServer returns the Source of a server with new keys, one Secret, one manifest and one volume.
func newServer(t testing.TB) Source {
	dir := t.TempDir()
	_, err := pki.EnsureCAs(pki.Options{Dir: filepath.Join(dir, tlsDir)})
	must(t, err)
	must(t, pki.EnsureEncryption(filepath.Join(dir, encryptionEntry), time.Unix(1, 0)))
	must(t, os.MkdirAll(filepath.Join(dir, ManifestsDir, "web"), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "elsewhere.yaml"), []byte("kind: Namespace"), 0o600))
	must(t, os.Symlink("../../../elsewhere.yaml", filepath.Join(dir, ManifestsDir, "web/shop.yaml")))
	must(t, os.Symlink("nothing", filepath.Join(dir, ManifestsDir, "dangling.yaml")))
	s := Source{Dir: dir, Config: []byte("hostname: till-1\n"), Header: Header{
		Node: "till-1", Cluster: true, Volumes: []Volume{{Name: "pvc-1", Namespace: "shop", Claim: "db", Path: "/var/lib/cairn/storage/pvc-1_shop_db"}},
	}}
	s.Keys, err = LoadClusterKeys(dir)
	must(t, err)
	s.Membership, err = (&membership.Membership{Role: membership.Server, Node: "till-1", Founded: true, Settings: membership.DefaultSettings()}).Encode()
	must(t, err)
	s.setStore(snapshotWithSecret(t, s.Keys))
	s.Volumes = oneFile("volumes/pvc-1/sales")
	return s
}

func (s *Source) setStore(snapshot []byte) {
	s.Header.StoreBytes = int64(len(snapshot))
	s.Store = func(_ context.Context, w io.Writer) error { _, err := w.Write(snapshot); return err }
}

// oneFile writes an entry that spans several chunks of age.
func oneFile(name string) func(context.Context, *tar.Writer) error {
	return func(_ context.Context, w *tar.Writer) error {
		const size = 200 << 10
		if err := w.WriteHeader(&tar.Header{Name: name, Size: size}); err != nil {
			return err
		}
		_, err := io.CopyN(w, rand.Reader, size)
		return err
	}
}

func snapshotWithSecret(t testing.TB, keys ClusterKeys) []byte {
	key, err := base64.StdEncoding.DecodeString(string(regexp.MustCompile(`secret: (.*)`).FindSubmatch(keys[encryptionEntry])[1]))
	must(t, err)
	var nonce [24]byte
	sealed := secretbox.Seal(append([]byte("k8s:enc:secretbox:v1:key-1:"), nonce[:]...), []byte("k8s\x00"), &nonce, (*[32]byte)(key))
	value, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte("/registry/secrets/shop/pin"), Value: sealed, ModRevision: 7})
	must(t, err)
	file := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(file, 0o600, &bbolt.Options{NoSync: true})
	must(t, err)
	must(t, db.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucket([]byte("key"))
		must(t, err)
		return bucket.Put([]byte("7"), value)
	}))
	must(t, db.Close())
	data, err := os.ReadFile(file)
	must(t, err)
	sum := sha256.Sum256(data)
	return append(data, sum[:]...)
}

func newKey(t testing.TB) (Keys, Identities) {
	id, err := age.GenerateX25519Identity()
	must(t, err)
	return Keys{Recipients: []string{id.Recipient().String()}}, Identities{id}
}

func written(t testing.TB, to Keys, s Source) []byte {
	t.Helper()
	var file bytes.Buffer
	summary, err := Write(t.Context(), &file, to, s)
	must(t, err)
	if summary.Bytes != int64(file.Len()) {
		t.Errorf("Write() reports %d bytes; it wrote %d", summary.Bytes, file.Len())
	}
	return file.Bytes()
}

func verify(t testing.TB, file []byte, ids Identities, dir string) (Contents, error) {
	b, err := Open(bytes.NewReader(file), ids)
	if err != nil {
		return Contents{}, err
	}
	return b.Unpack(t.Context(), dir, nil)
}

func TestKindsOfKeys(t *testing.T) {
	ageKey, err := age.GenerateX25519Identity()
	must(t, err)
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	sshPublic, err := ssh.NewPublicKey(public)
	must(t, err)
	open, err := ssh.MarshalPrivateKey(private, "")
	must(t, err)
	locked, err := ssh.MarshalPrivateKeyWithPassphrase(private, "", []byte("unlock"))
	must(t, err)
	postQuantum, err := age.GenerateHybridIdentity()
	must(t, err)
	both := Keys{Recipients: []string{ageKey.Recipient().String(), strings.TrimSpace(string(ssh.MarshalAuthorizedKey(sshPublic))) + " ana@laptop"}}
	server := newServer(t)
	for _, tt := range []struct {
		name    string
		to      Keys
		keyFile string
	}{
		{"age", both, "# created: today\n" + ageKey.String() + "\n"},
		{"post-quantum", Keys{Recipients: []string{postQuantum.Recipient().String()}}, postQuantum.String() + "\n"},
		{"ssh", both, string(pem.EncodeToMemory(open))},
		{"ssh with a passphrase", both, string(pem.EncodeToMemory(locked))},
		{"passphrase from Windows", Keys{Passphrase: "oven tulip gravel"}, "\uFEFFoven tulip gravel\r\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ids, err := ParseIdentities([]byte(tt.keyFile), func() (string, error) { return "unlock", nil })
			must(t, err)
			dir := t.TempDir()
			got, err := verify(t, written(t, tt.to, server), ids, dir)
			must(t, err)
			if diff := cmp.Diff(Contents{Revision: 7, Objects: 1, Secrets: 1, Manifests: 1}, got); diff != "" {
				t.Errorf("contents (-want +got):\n%s", diff)
			}
			if data, err := os.ReadFile(filepath.Join(dir, ManifestsDir, "web/shop.yaml")); string(data) != "kind: Namespace" {
				t.Errorf("the manifest behind a link is %q, %v", data, err)
			}
		})
	}
}

func TestWriteRefuses(t *testing.T) {
	good, _ := newKey(t)
	for _, tt := range []struct {
		to   Keys
		lost string
		want string
	}{
		{Keys{}, "", "there is no key"},
		{Keys{Passphrase: "short"}, "", "12 characters"},
		{Keys{Passphrase: "oven tulip gravel", Recipients: good.Recipients}, "", "not to both"},
		{Keys{Recipients: []string{"AGE-SECRET-KEY-1"}}, "", "recipient 1 is not"},
		{good, encryptionEntry, "the key of Secrets"},
		{good, "server/tls/kubelet-ca.pem", "kubelet-ca.pem is missing"},
		{good, "server/tls/service-account.pem", "service-account.pem is missing"},
	} {
		s := newServer(t)
		delete(s.Keys, tt.lost)
		var file bytes.Buffer
		if _, err := Write(t.Context(), &file, tt.to, s); err == nil || !strings.Contains(err.Error(), tt.want) || file.Len() > 0 {
			t.Errorf("Write() wrote %d bytes and returned %v; want none, and %q", file.Len(), err, tt.want)
		}
	}
}

// archiveOf writes s without the checks of Write, and without encryption.
func archiveOf(t testing.TB, s Source) []byte {
	var file bytes.Buffer
	w := tar.NewWriter(&file)
	s.Header.Format = max(s.Header.Format, format)
	must(t, errors.Join(s.write(t.Context(), w), w.Close()))
	return file.Bytes()
}

func compress(t testing.TB, archive []byte) []byte {
	w, err := zstd.NewWriter(nil, zstd.WithWindowSize(window), zstd.WithEncoderLevel(zstd.SpeedFastest))
	must(t, err)
	return w.EncodeAll(archive, nil)
}

func TestReadRefuses(t *testing.T) {
	to, ids := newKey(t)
	otherKey, _ := newKey(t)
	good := written(t, to, newServer(t))
	flipped := bytes.Clone(good)
	flipped[len(good)/2] ^= 1
	changed := func(change func(*Source)) []byte {
		s := newServer(t)
		change(&s)
		return compress(t, archiveOf(t, s))
	}
	var failed bytes.Buffer
	s := newServer(t)
	s.Volumes = func(ctx context.Context, w *tar.Writer) error {
		return errors.Join(oneFile("volumes/pvc-1/a")(ctx, w), io.ErrClosedPipe)
	}
	if _, err := Write(t.Context(), &failed, to, s); err == nil {
		t.Fatal("Write() hides the error of a volume")
	}
	for _, tt := range []struct {
		name string
		file []byte
		want string
	}{
		{"empty", nil, "not a backup"},
		{"text", []byte(strings.Repeat("hello ", 10)), "not a backup"},
		{"snapshot", snapshotWithSecret(t, s.Keys), "bare snapshot"},
		{"another key", written(t, otherKey, newServer(t)), "does not decrypt"},
		{"a flipped bit", flipped, "damaged"},
		{"bytes behind the end", append(bytes.Clone(good), 0), "damaged"},
		{"what a failed backup leaves", failed.Bytes(), "damaged"},
		{"another archive", compress(t, []byte(strings.Repeat("hello ", 200))), "not a backup"},
		{"newer format", changed(func(s *Source) { s.Header.Format = format + 1 }), "newer format"},
		{"no key of Secrets", changed(func(s *Source) { delete(s.Keys, encryptionEntry) }), "lacks its keys"},
		{"no CA", changed(func(s *Source) { delete(s.Keys, "server/tls/store-ca.pem") }), "lacks its keys"},
		{"another cluster's keys", changed(func(s *Source) { s.Keys = newServer(t).Keys }), "cannot decrypt the Secret shop/pin"},
		{"damaged snapshot", changed(func(s *Source) { s.setStore(make([]byte, 4128)) }), "SHA-256"},
		{"no membership", changed(func(s *Source) { s.Membership = nil }), "membership.json"},
		{"a volume is missing", changed(func(s *Source) { s.Volumes = oneFile("server/static/a") }), "shop/db are missing"},
		{"a path that leads out", changed(func(s *Source) { s.Volumes = oneFile("server/static/../../../etc/x") }), "it has an entry"},
		{"a volume in the place of the store", changed(func(s *Source) { s.Header.Volumes[0].Path = "/var/lib/cairn/store" }), "was not made for"},
	} {
		if _, err := verify(t, tt.file, ids, t.TempDir()); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v; want an error with %q", tt.name, err, tt.want)
		}
	}
	const chunk = 64<<10 + 16 // of age; a cut between two is the hardest to notice
	cuts := []int{30, 100, len(good) - 1}
	for size := bytes.Index(good, []byte("\n--- ")) + 49 + 16; size < len(good); size += chunk {
		cuts = append(cuts, size, size+100)
	}
	for _, size := range cuts {
		if _, err := verify(t, good[:min(size, len(good)-1)], ids, t.TempDir()); err == nil {
			t.Errorf("the first %d of %d bytes pass as a backup", size, len(good))
		}
	}
}

func TestNamesOfCAs(t *testing.T) {
	if diff := cmp.Diff(pki.CAs(), caNames); diff != "" {
		t.Errorf("caNames (-pki +here):\n%s", diff)
	}
}

func FuzzRead(f *testing.F) {
	s := newServer(f)
	s.Header.StoreBytes, s.Header.Volumes = 0, nil
	f.Add(archiveOf(f, s))
	f.Fuzz(func(t *testing.T, archive []byte) {
		outer := t.TempDir()
		_, _ = verify(t, compress(t, archive), nil, filepath.Join(outer, "inner"))
		if entries, _ := os.ReadDir(outer); len(entries) > 1 {
			t.Errorf("it wrote outside of its directory: %v", entries)
		}
	})
}

func TestVerify(t *testing.T) {
	to, ids := newKey(t)
	s := newServer(t)
	whole := written(t, to, s)
	for name, data := range map[string][]byte{"whole": whole, "cut off": whole[:len(whole)-1]} {
		b, err := Open(bytes.NewReader(data), ids)
		must(t, err)
		dir := t.TempDir()
		v, err := b.Verify(t.Context(), dir)
		if verified := err == nil && v.Secrets == 1 && v.CAHash == s.Keys.CAHash(); verified != (name == "whole") {
			t.Errorf("%s: Verify = %+v, %v", name, v, err)
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("%s: it leaves %v", name, left)
		}
	}
}
