// Package sshkey decides which lines of authorized_keys(5) let somebody in at the image's SSH server, Dropbear, and writes them in the
// one form that Dropbear reads. Dropbear skips any other line without a word to the client.
package sshkey

import (
	"crypto/rsa"
	"encoding/base64"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/crypto/ssh"
)

// Limits of Dropbear 2025.89.
const (
	maxLine                = 4199 // bytes
	minRSABits, maxRSABits = 1024, 8192
)

// Errors of Normalize. None quotes the text.
var (
	ErrNoKey    = errors.New("must be a public key such as: ssh-ed25519 AAAA... comment")
	errPrivate  = errors.New("this looks like a private key; give the public one")
	errRFC4716  = errors.New("this key is in PuTTY's format; convert it with `ssh-keygen -i -f FILE`")
	errType     = errors.New("the SSH server takes ed25519, ECDSA and RSA keys, also of security keys, but no DSA keys and no certificates")
	errDamaged  = errors.New("the key is cut short or damaged; copy the whole line of the .pub file again")
	errRSA      = errors.New("the SSH server takes RSA keys of 1024 to 8192 bits; make a key with `ssh-keygen -t ed25519`")
	errSeveral  = errors.New("another key follows the first; give each key an entry of its own")
	errLong     = errors.New("the SSH server takes lines of less than 4200 bytes; shorten the comment or the options")
	errCommands = errors.New(`the SSH server takes one command="..." with no space between \" and \"`)
	errOption   = errors.New("what stands before the key's type is no option that the SSH server has; remove it. The server has " +
		`command="...", permitopen="HOST:PORT", ` + strings.Join(flags, ", "))
)

var (
	types = []string{
		ssh.KeyAlgoED25519, ssh.KeyAlgoRSA, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoSKED25519, ssh.KeyAlgoSKECDSA256,
	}
	// flags are Dropbear's options without a value.
	flags = []string{"restrict", "no-pty", "no-port-forwarding", "no-agent-forwarding", "no-x11-forwarding", "no-touch-required", "verify-required"}

	// keyStart matches the options, if any, and the type of a key.
	keyStart = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^((?:[^"]|"(?:\\.|[^"\\])*")*?)(?:^|[\s\pZ]+)((?:sk-)?(?:ssh|ecdsa)-[a-z0-9@.-]+)[\s\pZ]+AAAA`)
	})
	permitOpen = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^"(?:\[[^"\]]+\]|[^":\[]+):(\*|[0-9]+)"$`) })
)

// Normalize returns text as a line of authorized_keys: options if any, type, key and comment, with one space between them. The key may
// be wrapped over lines. If text has several keys, it returns the line of the first beside the error. Else the line is then empty.
func Normalize(text string) (string, error) {
	text = strings.TrimSpace(text)
	at := keyStart().FindStringSubmatchIndex(text)
	switch {
	case strings.Contains(text, "PRIVATE KEY"), strings.Contains(text, "PuTTY-User-Key-File"):
		return "", errPrivate
	case strings.Contains(text, "BEGIN SSH2 PUBLIC KEY"):
		return "", errRFC4716
	case at == nil:
		return "", ErrNoKey
	case strings.Contains(text, "\x00"):
		return "", errDamaged
	case len(text) > 4*maxLine: // white space does not count, but unwrap takes quadratic time
		return "", errLong
	}
	options, kind := text[at[2]:at[3]], text[at[4]:at[5]]
	key, rest, err := unwrap(kind, strings.Fields(text[at[5]:]))
	if err != nil {
		return "", err
	}
	line := strings.TrimSpace(options + " " + string(ssh.MarshalAuthorizedKey(key)))
	if err := checkOptions(options, line); err != nil {
		return "", err
	}
	comment := strings.Join(rest, " ")
	if keyStart().MatchString(comment) {
		comment, err = "", errSeveral
	}
	if line = strings.TrimSpace(line + " " + comment); len(line) > maxLine {
		return "", errLong
	}
	return line, err
}

// unwrap returns the key that the first words make together, and the other words.
func unwrap(kind string, words []string) (key ssh.PublicKey, rest []string, err error) {
	if !slices.Contains(types, kind) {
		return nil, nil, errType
	}
	for i := range words {
		blob, err := base64.StdEncoding.DecodeString(strings.Join(words[:i+1], ""))
		if err != nil {
			continue
		}
		if key, err := ssh.ParsePublicKey(blob); err == nil && key.Type() == kind {
			return key, words[i+1:], checkRSA(key)
		}
	}
	return nil, nil, errDamaged
}

func checkRSA(key ssh.PublicKey) error {
	if key.Type() != ssh.KeyAlgoRSA {
		return nil
	}
	public := key.(ssh.CryptoPublicKey).CryptoPublicKey().(*rsa.PublicKey)
	if bits := public.N.BitLen(); bits < minRSABits || bits > maxRSABits {
		return errRSA
	}
	return nil
}

// checkOptions returns an error unless Dropbear has all the options with which line begins.
func checkOptions(text, line string) error {
	if text == "" {
		return nil
	}
	_, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
	if err != nil || strings.Join(options, ",") != text {
		return errOption
	}
	commands := 0
	for _, option := range options {
		name, value, hasValue := strings.Cut(option, "=")
		switch name = strings.ToLower(name); {
		case !hasValue && slices.Contains(flags, name):
		case name == "permitopen" && isDestination(value):
		case name == "command" && isQuoted(value):
			if commands++; commands > 1 || hasBareSpace(value) {
				return errCommands
			}
		default:
			return errOption
		}
	}
	return nil
}

func isDestination(value string) bool {
	m := permitOpen().FindStringSubmatch(value)
	if m == nil {
		return false
	}
	_, err := strconv.ParseUint(m[1], 10, 16)
	return err == nil || m[1] == "*"
}

// isQuoted reports whether value is one text in double quotes.
func isQuoted(value string) bool {
	bare := strings.NewReplacer(`\\`, "", `\"`, "").Replace(value)
	return strings.Count(bare, `"`) == 2 && strings.HasPrefix(value, `"`) && strings.HasSuffix(bare, `"`)
}

// hasBareSpace reports whether Dropbear would end the options inside of value. When it looks for their end, it takes \" for a quote.
func hasBareSpace(value string) bool {
	parts := strings.Split(value, `"`)
	for i := 0; i < len(parts); i += 2 {
		if strings.ContainsAny(parts[i], " \t") {
			return true
		}
	}
	return len(parts)%2 == 0
}
