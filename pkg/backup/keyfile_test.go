package backup

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"io"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"
)

func inUTF16(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

// opens returns the error of decrypting, with a key file, what is encrypted to keys.
func opens(t *testing.T, keys Keys, keyFile string) error {
	t.Helper()
	recipients, err := keys.recipients()
	must(t, err)
	if r, ok := recipients[0].(*age.ScryptRecipient); ok {
		r.SetWorkFactor(2)
	}
	var file bytes.Buffer
	w, err := age.Encrypt(&file, recipients...)
	must(t, err)
	must(t, w.Close())
	ids, err := ParseIdentities([]byte(keyFile), nil)
	if err == nil {
		_, err = decrypt(&file, ids)
	}
	return err
}

func TestFormsOfKeyFiles(t *testing.T) {
	ageKey, err := age.GenerateX25519Identity()
	must(t, err)
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	block, err := ssh.MarshalPrivateKey(private, "")
	must(t, err)
	sshKey, err := ssh.NewPublicKey(public)
	must(t, err)
	for clean, keys := range map[string]Keys{
		"# created\n" + ageKey.String() + "\n": {Recipients: []string{ageKey.Recipient().String()}},
		string(pem.EncodeToMemory(block)):      {Recipients: []string{string(ssh.MarshalAuthorizedKey(sshKey))}},
		"correct horse battery\n":              {Passphrase: "correct horse battery"},
	} {
		crlf := strings.ReplaceAll(clean, "\n", "\r\n")
		for name, file := range map[string]string{
			"byte order mark": "\ufeff" + clean, "CRLF": crlf, "CR": strings.ReplaceAll(clean, "\n", "\r"), "UTF-16": inUTF16(crlf),
			"spaces at the ends": " " + strings.ReplaceAll(clean, "\n", " \n"),
		} {
			if err := opens(t, keys, file); err != nil {
				t.Errorf("%.12q, %s: %v", clean, name, err)
			}
		}
	}
}

func TestPassphraseFiles(t *testing.T) {
	const typed = "correct horse battery"
	for file, want := range map[string]string{
		inUTF16(typed): typed, "\ufeff" + typed + "\r\n": typed, typed + " \n": "white space", "\t" + typed: "white space",
		typed + "\xe4": "not UTF-8", inUTF16(typed)[2:]: "not UTF-8", "correct\u00a0horse battery": "no-break space",
	} {
		got, err := ParsePassphrase([]byte(file))
		if got != want && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "horse")) {
			t.Errorf("ParsePassphrase(%q) = %q, %v; want %q", file, got, err, want)
		}
		earlier := strings.TrimRight(strings.TrimPrefix(file, "\ufeff"), "\r\n")
		if err := opens(t, Keys{Passphrase: earlier}, file); err != nil {
			t.Errorf("%q does not open the backup that an earlier release made with it: %v", file, err)
		}
	}
	if err := opens(t, Keys{Passphrase: typed}, typed+"s"); !errors.Is(err, ErrWrongKey) {
		t.Errorf("another passphrase: %v; want ErrWrongKey", err)
	}
}

func TestBackupSavedAsText(t *testing.T) {
	for _, file := range []io.Reader{
		strings.NewReader(inUTF16("age-encryption.org/v1\r\n")), strings.NewReader("\ufeffage-encryption.org/v1\r\n"),
	} {
		if _, err := Open(file, nil); !errors.Is(err, errSavedAsText) {
			t.Errorf("Open() = %v; want %v", err, errSavedAsText)
		}
	}
}
