package config

import (
	"slices"

	"golang.org/x/crypto/ssh"
)

// KeyID returns the fingerprint of an SSH key, which is the same with any options and comment. It returns other text as it is.
func KeyID(entry string) string {
	if key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(entry)); err == nil {
		return ssh.FingerprintSHA256(key)
	}
	return entry
}

// keysOnlyIn returns a line of a Difference for each SSH key that c has and other lacks.
func keysOnlyIn(c, other *Config, sign string) (lines []string) {
	for _, key := range c.SSHAuthorizedKeys {
		if slices.Contains(other.SSHAuthorizedKeys, key) {
			continue
		}
		name := recipientName
		if KeyURL(key) != "" {
			name = linkName
		}
		lines = append(lines, sign+" ssh_authorized_keys = "+name(key))
	}
	return lines
}
