package migrate

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	accountKey  = stateDir + "/server/tls/service-account.key"
	accountPair = stateDir + "/server/tls/service-account.pem"
	accountCert = stateDir + "/server/tls/service-account.crt"
	serverCA    = stateDir + "/server/tls/server-ca.pem"
)

// addAccountCA gives the key of service accounts a certificate. The key stays the same, so the tokens that it signed stay valid. Name
// and dates are those of the server CA: all servers then agree on them, whatever their clocks say.
func addAccountCA(m Machine) error {
	if _, err := os.Stat(m.path(accountPair)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	block, err := firstBlock(m.path(accountKey))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // no server
	}
	if err != nil {
		return err
	}
	key, err := x509.ParseECPrivateKey(block.Bytes)
	if err != nil {
		return fmt.Errorf("%s: %w", accountKey, err)
	}
	caBlock, err := firstBlock(m.path(serverCA))
	if err != nil {
		return err
	}
	ca, err := x509.ParseCertificate(caBlock.Bytes)
	if err != nil {
		return fmt.Errorf("%s: %w", serverCA, err)
	}
	serial := sha256.Sum256(ca.Raw)
	template := &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(serial[:15]),
		Subject:      pkix.Name{CommonName: strings.Replace(ca.Subject.CommonName, "server-ca", "service-account", 1)},
		NotBefore:    ca.NotBefore, NotAfter: ca.NotAfter,
		KeyUsage: ca.KeyUsage, BasicConstraintsValid: true, IsCA: true,
	}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key) // without randomness it signs by RFC 6979
	if err != nil {
		return err
	}
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if err := atomicfile.Write(m.path(accountCert), certificate, 0o644); err != nil {
		return err
	}
	return atomicfile.Write(m.path(accountPair), append(certificate, pem.EncodeToMemory(block)...), 0o600)
}

func firstBlock(path string) (*pem.Block, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(data)
	if block == nil {
		return nil, fmt.Errorf("%s is damaged: copy it from another server", path)
	}
	return block, nil
}

func removeAccountKey(m Machine) error {
	if err := addAccountCA(m); err != nil { // never delete the only copy
		return err
	}
	return atomicfile.Remove(m.path(accountKey))
}

// attempt is a file of the upgrade history. Each release drops the other's field when it writes one.
type attempt map[string]json.RawMessage

func addOutcomes(m Machine) error {
	return editAttempts(m, func(a attempt) { a.fill("outcome", "verdict") })
}

// addVerdicts tells the earlier release that the trial has failed. It reports that to a rollout.
func addVerdicts(m Machine) error {
	return editAttempts(m, func(a attempt) { a.fill("verdict", "outcome") })
}

func removeVerdicts(m Machine) error {
	return editAttempts(m, func(a attempt) {
		a.fill("outcome", "verdict")
		delete(a, "verdict")
	})
}

// fill copies a field, unless the target has a value.
func (a attempt) fill(to, from string) {
	if a[to] == nil && a[from] != nil {
		a[to] = a[from]
	}
}

// editAttempts writes the attempts whose fields edit changes. It leaves damaged ones to package history, which reports them.
func editAttempts(m Machine, edit func(attempt)) error {
	paths, err := filepath.Glob(m.path(stateDir + "/upgrade/history/*.json"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		var a attempt
		if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &a) != nil {
			continue
		}
		before := slices.Sorted(maps.Keys(a))
		if edit(a); slices.Equal(before, slices.Sorted(maps.Keys(a))) {
			continue
		}
		data, err := json.MarshalIndent(a, "", "  ")
		if err != nil {
			return err
		}
		if err := atomicfile.Write(path, append(data, '\n'), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// renameAuthorities changes nothing but the key: comments, order and length stay.
func renameAuthorities(text []byte) []byte {
	var document yaml.Node
	if !bytes.Contains(text, []byte("authorities")) || yaml.Unmarshal(text, &document) != nil || len(document.Content) == 0 {
		return text
	}
	for _, top := range []string{"cairn", "k3os"} {
		key := findKey(document.Content[0], top, "network", "authorities")
		if key == nil {
			continue
		}
		at := offset(text, key)
		old := regexp.MustCompile(`^(["']?)authorities(["']? *:)`)
		text = slices.Concat(text[:at], old.ReplaceAll(text[at:], []byte("${1}ca_certs${2}   ")))
	}
	return text
}

// findKey returns the node of the last key of a path through mappings, or nil.
func findKey(n *yaml.Node, path ...string) *yaml.Node {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		switch {
		case n.Content[i].Value != path[0]:
		case len(path) == 1:
			return n.Content[i]
		default:
			return findKey(n.Content[i+1], path[1:]...)
		}
	}
	return nil
}

// offset returns where a node begins in text, in bytes. YAML counts characters, and leaves out a byte order mark.
func offset(text []byte, n *yaml.Node) int {
	line, column := 1, 1
	for at, r := range string(text) {
		switch {
		case at == 0 && r == '\ufeff':
		case line == n.Line && column == n.Column:
			return at
		case r == '\n':
			line, column = line+1, 1
		default:
			column++
		}
	}
	return len(text)
}
