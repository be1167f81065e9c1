// Package membership stores which cluster a machine belongs to, and the settings that all nodes of the cluster share.
//
// A machine writes this file last when it founds or joins a cluster. Without it, joining starts over, whatever other files are
// there. Only a reset of the machine removes it.
package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Path is where a machine keeps its membership.
const Path = layout.NodeDir + "/membership.json"

// maxSize bounds the file, in bytes. A cluster of hundreds of servers would not fill it.
const maxSize = 64 << 10

// Role is what a node does for its cluster.
type Role string

// The roles.
const (
	Server  Role = "server"  // store, control plane and pods
	Agent   Role = "agent"   // pods only
	Witness Role = "witness" // store only: its vote
)

// Known reports whether r is one of the roles.
func (r Role) Known() bool { return slices.Contains([]Role{Server, Agent, Witness}, r) }

// Membership describes the cluster that a machine belongs to, and the machine's place in it.
type Membership struct {
	Role Role `json:"role"`
	// Node is the name that the machine joined under.
	Node string `json:"node"`
	// Founded says that this server founded the cluster.
	Founded bool `json:"founded"`
	// Servers are host:port of the apiservers known at the time of joining, the configured one first.
	Servers []string `json:"servers"`
	// StorePeers are host:port of the store's members to join by. It is empty on the first server, and if the cluster uses an
	// external datastore.
	StorePeers []string `json:"storePeers"`
	Settings   Settings `json:"settings"`
	// Identity is the hash of the identity that the machine joined with. A machine that has lost that identity since is a stranger
	// to the cluster. Empty: not known.
	Identity string `json:"identity,omitempty"`
	// FormerIdentities are those that a server had before it was restored on another disk, or its identity was damaged.
	FormerIdentities []string `json:"formerIdentities,omitempty"`
	// ServerToken is the token.Mark of the token that an agent joined by, if that admits servers as well.
	ServerToken string `json:"serverToken,omitempty"`
}

// Load reads the file at path. The error wraps fs.ErrNotExist if the machine belongs to no cluster yet. Load ignores unknown
// fields: after a rollback, an older release reads the file of a newer one.
func Load(path string) (*Membership, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read membership: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err != nil {
		return nil, fmt.Errorf("read membership %s: %w", path, err)
	}
	m, err := Decode(data)
	if err != nil {
		return nil, fmt.Errorf("read membership %s: %w", path, err)
	}
	return m, nil
}

// Decode is the inverse of Encode. It returns an error for a membership that is not valid.
func Decode(data []byte) (*Membership, error) {
	if len(data) > maxSize {
		return nil, fmt.Errorf("longer than %d bytes", maxSize)
	}
	var m Membership
	if err := json.Unmarshal(data, &m); err != nil {
		return nil, err
	}
	if err := m.Validate(); err != nil {
		return nil, err
	}
	return &m, nil
}

// Validate returns an error that says what is wrong with m.
func (m *Membership) Validate() error {
	switch {
	case !m.Role.Known():
		return fmt.Errorf("role %q is not server, agent or witness", m.Role)
	case m.Node == "":
		return errors.New("the node has no name")
	case m.Founded && m.Role != Server:
		return fmt.Errorf("role %s: only a server founds a cluster", m.Role)
	case !m.Founded && len(m.Servers) == 0:
		return errors.New("no servers")
	}
	for _, address := range slices.Concat(m.Servers, m.StorePeers) {
		if err := CheckAddress(address); err != nil {
			return err
		}
	}
	return m.Settings.Validate()
}

// CheckAddress returns an error unless address is host:port, with a number as port.
func CheckAddress(address string) error {
	host, port, _ := net.SplitHostPort(address) // both are empty if it fails
	if n, _ := strconv.ParseUint(port, 10, 16); host == "" || n == 0 {
		return fmt.Errorf("server %q: must be HOST:PORT, with a number as port", address)
	}
	return nil
}

// Encode returns the file's content.
func (m *Membership) Encode() ([]byte, error) {
	if err := m.Validate(); err != nil {
		return nil, fmt.Errorf("membership: %w", err)
	}
	plain := *m
	plain.Servers = append([]string{}, m.Servers...) // scripts read [], never null
	plain.StorePeers = append([]string{}, m.StorePeers...)
	data, err := json.MarshalIndent(plain, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("membership: %w", err)
	}
	return append(data, '\n'), nil
}

// Save replaces the file at path atomically, and creates its directory.
func (m *Membership) Save(path string) error {
	data, err := m.Encode()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("save membership: %w", err)
	}
	if err := atomicfile.Write(path, data, 0o600); err != nil {
		return fmt.Errorf("save membership: %w", err)
	}
	return nil
}
