package controlapi

import (
	"cmp"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	storeadmin "github.com/cairn-os/cairn/pkg/store/storeapi"
)

// Token lets machines join.
type Token struct {
	ID          string    `json:"id"`
	Role        string    `json:"role"`           // server or agent: the highest role that it admits
	Node        string    `json:"node,omitempty"` // if not empty, it admits only a machine of this name and exactly of Role
	Description string    `json:"description,omitempty"`
	Created     time.Time `json:"created,omitzero"`
	Expires     time.Time `json:"expires,omitzero"` // zero: never
	Once        bool      `json:"once,omitempty"`   // good for one machine
	UsedBy      string    `json:"usedBy,omitempty"` // node that used one of these
	UsedAt      time.Time `json:"usedAt,omitzero"`
	// Text goes into a cloud-config. It is a secret: only the answers about a single token have it.
	Text string `json:"text,omitempty"`
}

// TokenRequest asks for a new token.
type TokenRequest struct {
	Role        string        `json:"role"`                     // server or agent; with Node also witness
	Node        string        `json:"node,omitempty"`           // see Token
	TTL         time.Duration `json:"ttlNanoseconds,omitempty"` // 0: it does not expire
	Once        bool          `json:"once,omitempty"`
	Description string        `json:"description,omitempty"`
}

// KubeconfigRequest asks for a client configuration for a person or a machine outside of the cluster.
type KubeconfigRequest struct {
	User   string        `json:"user"`
	Groups []string      `json:"groups,omitempty"`
	TTL    time.Duration `json:"ttlNanoseconds"`   // at most a year
	Server string        `json:"server,omitempty"` // URL; empty: the server's own, by its primary address
}

// Kubeconfig describes a kubeconfig that a server has issued.
type Kubeconfig struct {
	ID         string    `json:"id"`
	User       string    `json:"user"`
	Groups     []string  `json:"groups,omitempty"`
	Issued     time.Time `json:"issued"`
	Expires    time.Time `json:"expires"`
	Revoked    time.Time `json:"revoked,omitzero"`     // zero: it is not
	CA         string    `json:"ca"`                   // common name of the CA that signed it
	CAReplaced bool      `json:"caReplaced,omitempty"` // that CA is not trusted any more
	// Adopted says that it was recorded at its first use: it is from Kubernetes' CSR API, or from an early release.
	Adopted bool `json:"adopted,omitempty"`
}

// RevokeRequest asks to revoke the kubeconfig with ID, or all of User.
type RevokeRequest struct {
	ID   string `json:"id,omitempty"`
	User string `json:"user,omitempty"`
}

// MoveRequest asks to bind the volume of a claim to another node.
type MoveRequest struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Node      string `json:"node"`
}

// RebindRequest asks to bind the volumes of a Loss to the node where the recovery with that ID has unpacked them.
type RebindRequest struct {
	Loss volumes.Loss `json:"loss"`
	ID   string       `json:"id"`
}

// Cluster is the state of the cluster as one server sees it. A part that the server could not find out is empty, and Problems says why.
type Cluster struct {
	Nodes   []Node            `json:"nodes"`
	Servers []Server          `json:"servers"`
	Store   storeadmin.Status `json:"store,omitzero"` // zero when the data is in an etcd that somebody else runs
	// Certificates are all of the answering server, and the serving one of each other server. The first to expire comes first.
	Certificates []Certificate        `json:"certificates"`
	Snapshot     *storeadmin.Snapshot `json:"snapshot,omitempty"`    // the newest one known
	Controllers  string               `json:"controllers,omitempty"` // name of the node whose controllers are at work
	Rotation     *Rotation            `json:"rotation,omitempty"`    // nil when no CAs are being replaced
	Workloads    status.Workloads     `json:"workloads,omitzero"`
	Problems     []string             `json:"problems,omitempty"`
}

// Node is a machine that runs pods.
type Node struct {
	Name      string        `json:"name"`
	Roles     []string      `json:"roles,omitempty"`
	Ready     bool          `json:"ready"`
	Version   string        `json:"version"` // of the operating system
	Kubelet   string        `json:"kubelet"`
	Addresses []string      `json:"addresses,omitempty"`
	Age       time.Duration `json:"ageNanoseconds"` // since it registered
	// Architecture is Go's name for it: amd64, arm64 or arm.
	Architecture string `json:"architecture"`
	// Verdict is the machine's own, without its workloads. It is bad while the Node is not Ready.
	Verdict status.Verdict `json:"health"`
}

// Server is a machine with an API server: one that the Service default/kubernetes lists, or whose node has the role.
type Server struct {
	Name      string `json:"name"`    // empty when no node has the address
	Address   string `json:"address"` // host:port
	Reachable bool   `json:"reachable"`
	Version   string `json:"version,omitempty"` // of its apiserver
	Leader    bool   `json:"leader,omitempty"`  // its controllers are the ones at work
	Problem   string `json:"problem,omitempty"` // why it is not reachable
}

// Certificate describes a certificate.
type Certificate struct {
	Name    string        `json:"name"`
	Node    string        `json:"node"`
	Issuer  string        `json:"issuer,omitempty"` // name of the CA that signed it, when it is known
	CA      bool          `json:"ca,omitempty"`     // signs others; its own issuer
	Idle    bool          `json:"idle,omitempty"`   // a CA that is trusted but does not sign, not yet or no more
	Expires time.Time     `json:"expires"`
	Left    time.Duration `json:"leftNanoseconds"` // negative when it has expired
}

// RotationRequest asks to replace all CAs.
type RotationRequest struct {
	Check bool `json:"check,omitempty"` // only check whether it could begin
}

// Rotation describes how far the replacement of the CAs is.
type Rotation struct {
	ID      string        `json:"id,omitempty"`    // of the new CA, as CA will be; empty: none is under way
	Stage   string        `json:"stage,omitempty"` // trust, sign, retire
	Since   time.Time     `json:"since,omitzero"`  // of the stage
	Begun   time.Time     `json:"begun,omitzero"`
	By      string        `json:"by,omitempty"`                 // node of the server that the operator asked
	Waiting []string      `json:"waiting,omitempty"`            // machines that have not reached the stage, and what to do about each
	Settles time.Duration `json:"settlesNanoseconds,omitempty"` // how long the stage still lasts after all have reached it
	// CA identifies the CA that signs on the answering server: the SHA-256 of its certificate, as in tokens.
	CA string `json:"ca"`
}

// Problem is the body of each answer that is not a success.
type Problem struct {
	Error string `json:"error"`
}

// ApprovalLife is how long an approval waits for its machine by default: a parcel's way to the shop.
const ApprovalLife = 7 * 24 * time.Hour

// Approval is the spec of a Machine; pkg/kube/control/machines/crd.yaml describes the fields.
type Approval struct {
	Approved     bool   `json:"approved,omitempty"`
	Key          string `json:"key,omitempty"`
	MAC          string `json:"mac,omitempty"`
	Serial       string `json:"serial,omitempty"`
	Hostname     string `json:"hostname,omitempty"`
	Role         string `json:"role,omitempty"`
	Replaces     string `json:"replaces,omitempty"`
	Disk         string `json:"disk,omitempty"`
	Erase        bool   `json:"erase,omitempty"`
	Diskless     bool   `json:"diskless,omitempty"`
	ConfigSecret string `json:"configSecret,omitempty"`
	Expires      string `json:"expires,omitempty"` // RFC 3339
}

// Sighting is the status of a Machine: what it said when it last asked, and what it got.
type Sighting struct {
	enroll.Hardware
	Address string `json:"address,omitempty"`
	Key     string `json:"key,omitempty"`
	Message string `json:"message,omitempty"`
	Node    string `json:"node,omitempty"`
	Token   string `json:"token,omitempty"`
	Disk    string `json:"disk,omitempty"` // that it was told to use
}

// Machine is a machine that has started from the network, or is expected to.
type Machine struct {
	Name   string   `json:"name"`
	State  string   `json:"state"` // expected, waiting, approved, installing, starting (diskless), expired or joined
	Spec   Approval `json:"spec"`
	Status Sighting `json:"status"`
	// Inherits is the configuration that a replacement takes from the dead node, as YAML. Only the answer to an approval has it.
	Inherits string `json:"inherits,omitempty"`
	// Withheld names the secrets of the server that the machine does not inherit. Only the answer to an approval has it.
	Withheld []string `json:"withheld,omitempty"`
}

// Node returns the name that the machine has got, or is to get. It is "" if nobody has chosen one.
func (m Machine) Node() string { return cmp.Or(m.Status.Node, m.Spec.Replaces, m.Spec.Hostname) }

// ApproveRequest approves the machine with Code, or one with the MAC or serial of Approval.
type ApproveRequest struct {
	Approval
	Code   string        `json:"code,omitempty"`
	Config string        `json:"config,omitempty"`         // a config file for the machine
	TTL    time.Duration `json:"ttlNanoseconds,omitempty"` // how long the approval waits for the machine; 0: ApprovalLife
}
