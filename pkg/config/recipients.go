package config

import (
	"net/url"
	"strings"

	"golang.org/x/crypto/ssh"
)

// Recipients name the keys that open a machine's backups, and the SSH keys that do not. They hold no key and no passphrase.
type Recipients struct {
	Names   []string `json:"names,omitempty"`
	Skipped []string `json:"skipped,omitempty"` // of ssh_authorized_keys, each with the reason
}

// BackupRecipients describes the result of BackupKeys. No SSH key counts as skipped if cairn.backup names the keys.
func (c *Config) BackupRecipients() Recipients {
	r := Recipients{Names: RecipientNames(c.BackupKeys())}
	if b := c.Cairn.Backup; len(b.Recipients) > 0 || b.Passphrase != "" {
		return r
	}
	for _, key := range c.SSHAuthorizedKeys {
		switch _, _, options, _, _ := ssh.ParseAuthorizedKey([]byte(key)); { // a link has no options
		case isSSHRecipient(key):
		case KeyURL(key) != "":
			r.Skipped = append(r.Skipped, linkName(key)+": somebody else can change the keys behind a link")
		case len(options) > 0:
			r.Skipped = append(r.Skipped, recipientName(key)+": a key with options may have fewer rights than root")
		default:
			r.Skipped = append(r.Skipped, recipientName(key)+": age takes only ed25519 keys and RSA keys of 2048 bits or more")
		}
	}
	return r
}

// Lines describes r for people. There is no line if the machine has no key of any kind.
func (r Recipients) Lines() (lines []string) {
	for _, name := range r.Names {
		lines = append(lines, "backups are encrypted to "+name)
	}
	for _, name := range r.Skipped {
		lines = append(lines, "backups are NOT encrypted to "+name)
	}
	return lines
}

// RecipientNames names public keys, or says that there is a passphrase.
func RecipientNames(keys []string, passphrase string) (names []string) {
	if passphrase != "" {
		return []string{"a passphrase"}
	}
	for _, key := range keys {
		names = append(names, recipientName(key))
	}
	return names
}

// recipientName returns an SSH key's type, fingerprint and comment, or both ends of an age key. Who has the whole key can forge a backup.
func recipientName(text string) string {
	key, comment, _, _, err := ssh.ParseAuthorizedKey([]byte(text))
	if err != nil {
		text = strings.TrimSpace(text)
		return text[:min(len(text), 12)] + "..." + text[max(len(text)-6, 0):]
	}
	return strings.TrimSpace(key.Type() + " " + ssh.FingerprintSHA256(key) + " " + comment)
}

// linkName returns an entry such as github:ana, or the host of a URL, whose rest may be secret.
func linkName(entry string) string {
	if u, err := url.Parse(entry); err == nil && u.Host != "" {
		return "the keys at " + u.Host
	}
	return entry
}
