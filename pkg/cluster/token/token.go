// Package token reads and makes the tokens by which machines join a cluster.
//
// A token looks like K10HASH::ID:SECRET. HASH is the SHA-256 of the cluster's server-ca in hex. A text without K10 is a plain
// secret: a machine that has only that cannot verify the server before it joins.
package token

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"unicode"
)

const (
	prefix = "K10"
	// maxSecret bounds a secret, in bytes.
	maxSecret = 512
	// secretBytes are 32 characters in base32.
	secretBytes = 20
	idLength    = 6
)

// Config and ConfigAgent are the ids of cairn.token and cairn.agent_token of the first server's own configuration. A person chose
// their secrets. Config admits servers, agents and witnesses, and ConfigAgent admits agents.
const (
	Config      = "config"
	ConfigAgent = "config-agent"
)

// ConfigKey returns the key by which the first server's configuration holds the token id, and "" for all other tokens.
func ConfigKey(id string) string {
	return map[string]string{Config: "cairn.token", ConfigAgent: "cairn.agent_token"}[id]
}

var validID = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,30}[a-z0-9])?$`)

// ValidID reports whether id may be the id of a token: at most 32 lower-case letters, digits and inner dashes.
func ValidID(id string) bool { return validID.MatchString(id) }

// Token is a parsed token.
type Token struct {
	// Pin is the SHA-256 of the DER form of the cluster's server-ca, in lower-case hex. Empty: a plain secret.
	Pin    string
	ID     string // empty for a plain secret
	Secret string
}

// Parse reads a token. A text that begins with K10 must be complete. As a plain secret, half a token would only fail later, with a
// worse message. The error never holds the secret.
func Parse(text string) (Token, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return Token{}, errors.New("the token is empty")
	}
	rest, ok := strings.CutPrefix(text, prefix)
	if !ok {
		if err := checkSecret(text); err != nil {
			return Token{}, err
		}
		return Token{Secret: text}, nil
	}
	pin, rest, ok := strings.Cut(rest, "::")
	if !ok {
		return Token{}, errors.New("the token begins with K10 but has no \"::\" after the CA's hash: copy the whole token again")
	}
	pin = strings.ToLower(pin)
	if b, err := hex.DecodeString(pin); err != nil || len(b) != sha256.Size {
		return Token{}, fmt.Errorf("the token's CA hash has %d characters or others than 0-9a-f; it must have %d: copy the whole token again", len(pin), 2*sha256.Size)
	}
	id, secret, ok := strings.Cut(rest, ":")
	if !ok {
		return Token{}, errors.New("the token has no \":SECRET\" after its id: copy the whole token again")
	}
	if !ValidID(id) {
		return Token{}, errors.New("the token's id is not made of a-z, 0-9 and dashes: copy the whole token again")
	}
	if err := checkSecret(secret); err != nil {
		return Token{}, err
	}
	return Token{Pin: pin, ID: id, Secret: secret}, nil
}

func checkSecret(secret string) error {
	switch {
	case secret == "":
		return errors.New("the token's secret is empty: copy the whole token again")
	case len(secret) > maxSecret:
		return fmt.Errorf("the token's secret is longer than %d bytes", maxSecret)
	case strings.ContainsFunc(secret, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }):
		return errors.New("the token's secret holds spaces or characters that cannot be printed")
	}
	return nil
}

// Plain reports whether the token is only a secret.
func (t Token) Plain() bool { return t.Pin == "" }

// Truncated reports whether the cluster made the token's secret, and its end is missing. A secret that a person chose has any length.
func (t Token) Truncated() bool {
	switch t.ID {
	case "", Config, ConfigAgent, "server", "node": // the last two are the ids of k3s
		return false
	}
	return len(t.Secret) < base32.StdEncoding.EncodedLen(secretBytes)
}

// String returns the text that Parse reads. It holds the secret.
func (t Token) String() string {
	if t.Plain() {
		return t.Secret
	}
	return prefix + t.Pin + "::" + t.ID + ":" + t.Secret
}

// LogValue keeps the secret out of logs.
func (t Token) LogValue() slog.Value {
	if t.Plain() {
		return slog.StringValue("plain secret")
	}
	return slog.StringValue(t.ID)
}

// Mark returns 16 bits of the hash of a token's text: enough to notice that the token was replaced, and too few to find
// its secret by.
func Mark(text string) string {
	sum := sha256.Sum256([]byte(strings.TrimSpace(text)))
	return hex.EncodeToString(sum[:2])
}

// Pin returns the hash in a cluster's tokens, for the DER form of its server-ca.
func Pin(caDER []byte) string {
	sum := sha256.Sum256(caDER)
	return hex.EncodeToString(sum[:])
}

// Derive returns the secret of a token from its seed, which need not be secret, and a private key that only servers have.
func Derive(key, seed []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte("cairn token v1"))
	mac.Write(seed)
	return encode(mac.Sum(nil)[:secretBytes])
}

// NewID returns a random id of six characters, other than the ids that every cluster has.
func NewID() (string, error) {
	for {
		id, err := random(idLength)
		if err != nil {
			return "", err
		}
		if id = id[:idLength]; id != Config {
			return id, nil
		}
	}
}

// random returns n random bytes as text.
func random(n int) (string, error) {
	b := make([]byte, n)
	if _, err := rand.Read(b); err != nil {
		return "", fmt.Errorf("token: %w", err)
	}
	return encode(b), nil
}

// encode returns lower-case base32: letters and digits that survive being read out.
func encode(b []byte) string {
	return strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(b))
}
