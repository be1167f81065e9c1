// Package remote is the protocol of "cairnctl --node", which runs a command on a machine of the cluster with only a kubeconfig.
//
//	cairnctl ──HTTPS, port 6443──▶ API server ──the machine's link──▶ cairnd ──starts──▶ cairnctl
//	 Client                  pkg/kube/control/relay           pkg/machine/commands
//
// A request carries the arguments in its URL, where the audit log has them, and standard input as its body. Kubernetes
// authenticates it. The API server finds the caller's Level by RBAC, and the machine's own cairnctl decides whether that level
// may run the command. So the workstation's version does not matter.
//
// "cairnctl --site" speaks the same protocol to a hub. Each server on the way is a Hop.
//
// The answer is a stream of frames: one byte for the Kind, two for the length (big-endian), and the data.
package remote

import (
	"fmt"
	"slices"
	"time"
)

// The API, as RBAC rules name it.
const (
	Group    = "remote.cairn-os.io"
	Resource = "nodes"
	// Subresource has one of the names that the API server lets run for longer than a minute.
	Subresource = "exec"

	// NodesPath lists the machines as a NodeList. A command is a POST to NodesPath/NAME/exec.
	NodesPath = "/apis/" + Group + "/v1/" + Resource
	// ArgParameter is in the query once for each argument.
	ArgParameter = "arg"
	// NodeParameter names the machine in the query of a request to a hub. Without it the hub chooses a server.
	NodeParameter = "node"
)

// The API server names the caller to cairnd in headers, and cairnd to cairnctl in environment variables.
const (
	LevelHeader   = "Cairn-Level"
	UserHeader    = "Cairn-User"
	LevelVariable = "CAIRN_REMOTE_LEVEL"
	UserVariable  = "CAIRN_REMOTE_USER"
)

// HeartbeatInterval is how often a machine sends a Heartbeat while a command runs.
const HeartbeatInterval = 3 * time.Second

// Level says how much a caller may do. It is also the RBAC verb that grants that much.
type Level string

// The levels. Each includes those before it.
const (
	View    Level = "view"    // reads what holds no secret
	Operate Level = "operate" // restarts, upgrades and rolls back
	Admin   Level = "admin"   // equals root
)

// Levels lists the levels, the lowest first.
var Levels = []Level{View, Operate, Admin}

// Includes reports whether l may do what needs other. A level that is not known includes none.
func (l Level) Includes(other Level) bool {
	needed := slices.Index(Levels, other)
	return needed >= 0 && slices.Index(Levels, l) >= needed
}

// Role returns the name of the ClusterRole that grants l on all machines.
func (l Level) Role() string { return fmt.Sprint("cairn:machine-", l) }

// SiteRole returns the name of a hub's ClusterRole that grants l at sites.
func (l Level) SiteRole() string { return fmt.Sprint("cairn:site-", l) }
