package backup

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/usertext"
)

const (
	// workFactor makes scrypt use 64 MiB. The default of age takes 256 MiB, which a small board does not have to spare.
	workFactor = 16
	// minPassphrase is the least number of characters of a passphrase, as for cairn.backup.passphrase.
	minPassphrase = 12
)

// Keys say who can decrypt a backup: the owners of public keys, or whoever knows a passphrase.
type Keys struct {
	Recipients []string // age, ssh-ed25519 or ssh-rsa public keys
	Passphrase string
}

// Check returns an error if a backup cannot be encrypted to k.
func (k Keys) Check() error {
	_, err := k.recipients()
	return err
}

func (k Keys) recipients() ([]age.Recipient, error) {
	switch {
	case len(k.Recipients) > 0 && k.Passphrase != "":
		return nil, errors.New("a backup is encrypted to public keys or to a passphrase, not to both")
	case k.Passphrase != "":
		return passphraseRecipient(k.Passphrase)
	case config.MixesRecipients(k.Recipients):
		return nil, errors.New(config.MixedRecipients)
	case len(k.Recipients) == 0:
		return nil, errors.New("backups are encrypted, and there is no key: give a public key or a passphrase")
	}
	var all []age.Recipient
	for i, text := range k.Recipients {
		parsed, err := parseRecipient(text)
		if err != nil { // it does not quote the text, which may be a private key
			return nil, fmt.Errorf("recipient %d is not an age, ssh-ed25519 or ssh-rsa public key", i+1)
		}
		all = append(all, parsed...)
	}
	return all, nil
}

func passphraseRecipient(passphrase string) ([]age.Recipient, error) {
	if len([]rune(passphrase)) < minPassphrase {
		return nil, fmt.Errorf("the passphrase must have %d characters or more: it protects all keys of the cluster", minPassphrase)
	}
	r, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return nil, err
	}
	r.SetWorkFactor(workFactor)
	return []age.Recipient{r}, nil
}

func parseRecipient(text string) ([]age.Recipient, error) {
	if !strings.HasPrefix(text, "ssh-") {
		return age.ParseRecipients(strings.NewReader(text))
	}
	r, err := agessh.ParseRecipient(text)
	return []age.Recipient{r}, err
}

// Identities decrypt a backup.
type Identities []age.Identity

// ParseIdentities reads a key file: age identities, an SSH private key, or else a passphrase on one line. unlock is asked for the
// passphrase of an encrypted SSH key.
func ParseIdentities(data []byte, unlock func() (string, error)) (Identities, error) {
	text := usertext.Decode(data)
	switch {
	case bytes.Contains(text, []byte("AGE-SECRET-KEY-")):
		return age.ParseIdentities(bytes.NewReader(trimLines(text)))
	case bytes.Contains(text, []byte("PRIVATE KEY-----")):
		return sshIdentity(trimLines(text), unlock)
	}
	line, err := onlyLine(text)
	if err != nil {
		return nil, err
	}
	if _, err := parseRecipient(line); err == nil {
		return nil, errors.New("this is a public key; a backup is decrypted with the private key")
	}
	// Earlier releases encrypted to the bytes of the file, with UTF-16 and white space as they were.
	raw := strings.TrimRight(strings.TrimPrefix(string(data), "\ufeff"), "\r\n")
	var ids Identities
	for _, passphrase := range slices.Compact([]string{strings.TrimSpace(line), line, raw}) {
		ids = append(ids, lazyPassphrase(func() (string, error) { return passphrase, nil }))
	}
	return ids, nil
}

// trimLines removes the white space around each line, which keys get when they are copied from a mail or a password manager.
func trimLines(text []byte) (trimmed []byte) {
	for line := range bytes.Lines(text) {
		trimmed = append(append(trimmed, bytes.TrimSpace(line)...), '\n')
	}
	return trimmed
}

// ParsePassphrase returns the passphrase in a file, to encrypt to. It refuses one that nobody would type as it stands there.
func ParsePassphrase(data []byte) (string, error) {
	line, err := onlyLine(usertext.Decode(data))
	switch {
	case err != nil:
		return "", err
	case !utf8.ValidString(line) || strings.ContainsAny(line, "\x00\ufffd"):
		return "", errors.New("the passphrase has a character that is not UTF-8; save the file as UTF-8")
	case strings.TrimSpace(line) != line:
		return "", errors.New("the passphrase begins or ends with white space, which nobody would type; remove it")
	case strings.ContainsRune(line, '\u00a0'):
		return "", errors.New("the passphrase has a no-break space, which nobody would type; type the passphrase again")
	}
	return line, nil
}

// onlyLine returns the only line of text, without its line break.
func onlyLine(text []byte) (string, error) {
	line := strings.Trim(string(text), "\n")
	switch {
	case strings.TrimSpace(line) == "":
		return "", errors.New("the file is empty")
	case strings.Contains(line, "\n"):
		return "", errors.New("the file has several lines; a passphrase is one line")
	}
	return line, nil
}

func sshIdentity(pem []byte, unlock func() (string, error)) (Identities, error) {
	id, err := agessh.ParseIdentity(pem)
	var locked *ssh.PassphraseMissingError
	if errors.As(err, &locked) && locked.PublicKey != nil {
		id, err = agessh.NewEncryptedSSHIdentity(locked.PublicKey, pem, func() ([]byte, error) {
			passphrase, err := unlock()
			return []byte(passphrase), err
		})
	}
	if err != nil {
		return nil, err
	}
	return Identities{id}, nil
}

// PassphraseIdentity returns Identities that call ask if the backup is encrypted to a passphrase.
func PassphraseIdentity(ask func() (string, error)) Identities {
	return Identities{lazyPassphrase(ask)}
}

type lazyPassphrase func() (string, error)

func (ask lazyPassphrase) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	if len(stanzas) != 1 || stanzas[0].Type != "scrypt" {
		return nil, age.ErrIncorrectIdentity
	}
	passphrase, err := ask()
	if err != nil {
		return nil, err
	}
	id, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, err
	}
	id.SetMaxWorkFactor(workFactor + 2) // that of the age command; a forged file must not ask for gigabytes
	return id.Unwrap(stanzas)
}
