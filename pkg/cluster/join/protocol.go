package join

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// Paths that Server.Handler serves.
const (
	CAPath    = "/cairn/v1/ca"
	JoinPath  = "/cairn/v1/join"
	RenewPath = "/cairn/v1/renew"
)

// This release speaks the versions of the protocol from oldestProtocol to newestProtocol, as a machine and as a server. The range must
// overlap with that of the release before, because a cluster runs both during a rollout.
const (
	oldestProtocol = 1
	newestProtocol = 1
)

const (
	// maxRequest and maxAnswer bound the bodies, in bytes. A request is some 2 kB, an answer to a server 20 kB.
	maxRequest = 64 << 10
	maxAnswer  = 512 << 10
	maxCA      = 64 << 10
	saltSize   = 32
	// maxSkew is how far the clocks of a machine and a server may be apart. It also bounds how long somebody can repeat a
	// recorded request.
	maxSkew = 10 * time.Minute
	// bootstrapLife is the life of the certificate with which an agent gets its others.
	bootstrapLife = 10 * time.Minute
)

// versions is a range of versions of the protocol. A request names the machine's range, and is valid in each version of it. The server
// answers in the newest version that both speak. Both ends ignore unknown fields.
type versions struct {
	Oldest int `json:"v"`
	Newest int `json:"newest,omitempty"` // 0: the same as Oldest
}

// spoken returns the range of this release.
func spoken() versions { return versions{oldestProtocol, newestProtocol} }

func (v versions) newest() int { return max(v.Oldest, v.Newest) }

func (v versions) String() string {
	if v.newest() == v.Oldest {
		return fmt.Sprintf("version %d", v.Oldest)
	}
	return fmt.Sprintf("versions %d to %d", v.Oldest, v.Newest)
}

// agree returns the newest version that both speak, or a Refusal that says which of them to upgrade.
func agree(machine, server versions) (int, error) {
	const text = "the machine speaks %s of the join protocol, and the server %s: upgrade the %s"
	switch {
	case machine.newest() < server.Oldest:
		return 0, refuse(CodeVersion, text, machine, server, "machine")
	case machine.Oldest > server.newest():
		return 0, refuse(CodeVersion, text, machine, server, "server")
	}
	return min(machine.newest(), server.newest()), nil
}

// checkAnswered returns a Refusal if a server answered in a version that this machine does not speak. 0.1.0 names no version when it
// answers a renewal, and speaks version 1.
func checkAnswered(version int) error {
	_, err := agree(spoken(), versions{Oldest: cmp.Or(version, 1)})
	return err
}

// envelope is the body of a join request. Sealed holds a signed whose body is a request.
type envelope struct {
	versions
	Token  string `json:"token"` // id; empty for a plain secret
	Salt   []byte `json:"salt"`  // never repeated
	Sealed []byte `json:"sealed"`

	agreed int // the version in which the server answers
}

// request is what a machine asks for. Nobody can read it without the token's secret.
type request struct {
	Role      membership.Role      `json:"role"`
	Node      string               `json:"node"`
	Version   string               `json:"version"`  // of Kubernetes
	Identity  []byte               `json:"identity"` // public key, PKIX
	CSR       []byte               `json:"csr"`      // DER: of the bootstrap certificate, or of the store's
	Settings  *membership.Settings `json:"settings,omitempty"`
	Addresses []netip.Addr         `json:"addresses,omitempty"`
	Time      time.Time            `json:"time"` // zero: the machine only asks for the cluster's time
}

// reply carries an answer that only the asking machine can read.
type reply struct {
	V      int    `json:"v"`
	Salt   []byte `json:"salt"`
	Sealed []byte `json:"sealed"`
}

// answer is what a machine gets: a problem, or all the rest.
type answer struct {
	V           int                 `json:"v,omitempty"` // of a renewal; a reply has its own
	Problem     *problem            `json:"problem,omitempty"`
	Settings    membership.Settings `json:"settings"`
	Servers     []string            `json:"servers"`
	StorePeers  []string            `json:"storePeers,omitempty"`
	Certificate []byte              `json:"certificate"`   // PEM, for the CSR
	Files       map[string][]byte   `json:"files"`         // by their names; see filesFor
	Time        time.Time           `json:"time,omitzero"` // the server's, when the answer is sealed
	TokenRole   membership.Role     `json:"tokenRole,omitempty"`

	from     string // host:port of the server
	recorded string // what the server recorded of the machine's CAs; "" for nothing
}

// problem is a Refusal, or a reason that passes, on its way to the machine.
type problem struct {
	Code Code   `json:"code"`
	Text string `json:"text"`
}

// renewal is the request of a machine without a token. It is the body of a signed.
type renewal struct {
	Node     string    `json:"node"`
	Identity []byte    `json:"identity"` // public key, PKIX; the cluster knows its hash
	CSR      []byte    `json:"csr"`      // DER
	Nonce    []byte    `json:"nonce"`
	Time     time.Time `json:"time"` // for the server's log: the clock may be wrong
	// CAs is the hash that Machine.follows returns.
	CAs string `json:"cas,omitempty"`

	agreed int // the version in which the server answers
}

// signedRequest is the body of a renewal request.
type signedRequest struct {
	versions
	Signed signed `json:"signed"`
}

// decodeEnvelope reads the outer part of a join request, which is not sealed.
func decodeEnvelope(data []byte) (*envelope, error) {
	var e envelope
	if err := json.Unmarshal(data, &e); err != nil {
		return nil, refuse(CodeRequest, "the request is not JSON as it should be: %v", err)
	}
	var err error
	if e.agreed, err = agree(e.versions, spoken()); err != nil {
		return nil, err
	}
	if len(e.Salt) != saltSize || len(e.Token) > 64 {
		return nil, refuse(CodeRequest, "the request's salt or token id has a wrong length")
	}
	return &e, nil
}
