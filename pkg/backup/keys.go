package backup

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"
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
	switch {
	case bytes.Contains(data, []byte("AGE-SECRET-KEY-")):
		return age.ParseIdentities(bytes.NewReader(data))
	case bytes.Contains(data, []byte("PRIVATE KEY-----")):
		return sshIdentity(data, unlock)
	}
	passphrase, err := ParsePassphrase(data)
	if err != nil {
		return nil, err
	}
	if _, err := parseRecipient(passphrase); err == nil {
		return nil, errors.New("this is a public key; a backup is decrypted with the private key")
	}
	return PassphraseIdentity(func() (string, error) { return passphrase, nil }), nil
}

// ParsePassphrase returns the only line of a file, without its line break.
func ParsePassphrase(data []byte) (string, error) {
	const byteOrderMark = "\uFEFF" // of editors on Windows
	line := strings.TrimRight(strings.TrimPrefix(string(data), byteOrderMark), "\r\n")
	switch {
	case line == "":
		return "", errors.New("the file is empty")
	case strings.ContainsAny(line, "\r\n"):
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
