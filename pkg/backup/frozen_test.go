package backup

import (
	"bytes"
	"os"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenHeader(t *testing.T) {
	const sample = "backup/1.0/header.json"
	var got Header
	frozen.Decode(t, sample, &got)
	err := got.check()
	if err != nil || got.Volumes[0].Claim != "data" || !got.Members[0].Witness {
		t.Errorf("the header = %+v, %v; want the claim data and a witness", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenBackup(t *testing.T) {
	ids := PassphraseIdentity(func() (string, error) { return "oven tulip gravel monday", nil })
	b, err := Open(bytes.NewReader(frozen.Read(t, "backup/1.0/server.age")), ids)
	if err != nil {
		t.Fatal(err)
	}
	if b.Header.Release != "0.1.0" || b.Membership.Node != "n12" || !bytes.Contains(b.Config, []byte("hostname: n12")) {
		t.Errorf("Open = %+v with the config file %s; want a backup of n12 by 0.1.0", b.Header, b.Config)
	}
	dir := t.TempDir()
	contents, err := b.Unpack(t.Context(), dir, nil)
	if err != nil || contents.Objects == 0 || contents.Secrets == 0 {
		t.Errorf("Unpack = %+v, %v; want objects, and Secrets that its key decrypts", contents, err)
	}
}

func TestFrozenStaticPods(t *testing.T) {
	const sample = "backup/2.0/header.json"
	var got Header
	frozen.Decode(t, sample, &got)
	if err := got.check(); err != nil || got.LeftOut[0].Node != "n13" {
		t.Errorf("the header = %+v, %v; want it to leave out a claim on n13", got, err)
	}
	frozen.Same(t, sample, got)

	ids := PassphraseIdentity(func() (string, error) { return "oven tulip gravel monday", nil })
	b, err := Open(bytes.NewReader(frozen.Read(t, "backup/2.0/agent.age")), ids)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	_, err = b.Unpack(t.Context(), dir, nil)
	if pod, _ := os.ReadFile(dir + "/pod-manifests/scale.yaml"); err != nil || string(pod) != "kind: Pod\n" {
		t.Errorf("Unpack = %v, and the static pod %q", err, pod)
	}
}
