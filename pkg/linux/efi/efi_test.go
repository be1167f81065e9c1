package efi

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// firmware replaces efivarfs by a folder with variables, by name and vendor.
func firmware(t testing.TB, variables map[string]string) {
	old := dir
	dir = t.TempDir()
	t.Cleanup(func() { dir = old })
	for name, value := range variables {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("\x07\x00\x00\x00"+value), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPreferCurrent(t *testing.T) {
	const current = "\x02\x00"
	for order, want := range map[string]string{
		"\x01\x00\x02\x00\x00\x02": "\x02\x00\x01\x00\x00\x02",
		"\x02\x00\x01\x00":         "\x02\x00\x01\x00",
		"\x01\x00":                 "\x02\x00\x01\x00",
	} {
		firmware(t, map[string]string{"BootCurrent-" + global: current, "BootOrder-" + global: order, "Boot0002-" + global: "a disk"})
		if err := PreferCurrent(); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]string{"BootNext": current, "BootOrder": want} {
			if got, err := Read(name); string(got) != want {
				t.Errorf("after the order %x, %s = %x, %v; want %x", order, name, got, err, want)
			}
		}
	}
}

func TestSecureBoot(t *testing.T) {
	if firmware(t, nil); SecureBoot() {
		t.Error("SecureBoot() = true for a BIOS")
	}
	for value, want := range map[string]bool{"\x00": false, "\x01": true} {
		if firmware(t, map[string]string{"SecureBoot-" + global: value}); SecureBoot() != want {
			t.Errorf("SecureBoot() = %v for %x", !want, value)
		}
	}
}

// signatureList returns an EFI_SIGNATURE_LIST. The entries must have one size.
func signatureList(kind string, entries ...string) string {
	const owner, headerSize = "sixteen bytes...", 28
	size := len(owner) + len(entries[0])
	list := []byte(kind)
	for _, field := range []int{headerSize + size*len(entries), 0, size} {
		list = binary.LittleEndian.AppendUint32(list, uint32(field))
	}
	for _, e := range entries {
		list = slices.Concat(list, []byte(owner+e))
	}
	return string(list)
}

func TestFirmwareCertificates(t *testing.T) {
	cutOff := signatureList(x509Kind, "lost")[:40]
	firmware(t, map[string]string{
		"db-" + databases: signatureList(x509Kind, "one", "two") + signatureList("kind of a digest", "digest") + signatureList(x509Kind, "three") + cutOff,
	})
	got, err := FirmwareCertificates()
	if diff := cmp.Diff([][]byte{[]byte("one"), []byte("two"), []byte("three")}, got); err != nil || diff != "" {
		t.Errorf("FirmwareCertificates() = %v: %s", err, diff)
	}
	if got, err := ShimCertificates(); got != nil || err != nil {
		t.Errorf("ShimCertificates() = %q, %v without shim; want none", got, err)
	}
}
