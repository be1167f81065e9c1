// Package layout names the paths and ports that more than one package needs. A path that only one package uses is declared there, below
// a directory of this package. Migrations spell their paths out, because those must not move with the code.
package layout

import (
	"net"
	"strconv"
)

// Directories on the data partition. Other releases read them too: see "Changing a format" in CONTRIBUTING.md.
const (
	// StateDir holds all that a machine keeps.
	StateDir = "/var/lib/cairn"
	// ServerDir holds a server's keys, manifests and static files.
	ServerDir = StateDir + "/server"
	// ServerTLSDir holds a server's CAs and certificates. The server's node uses them too.
	ServerTLSDir = ServerDir + "/tls"
	// NodeDir holds what a machine remembers as a member of its cluster.
	NodeDir = StateDir + "/node"
	// AgentTLSDir holds an agent's certificates.
	AgentTLSDir = NodeDir + "/tls"
	// StoreDir is the store's data directory.
	StoreDir = StateDir + "/store"
	// VolumesDir holds the files of local volumes.
	VolumesDir = StateDir + "/storage"
	// ContainerdDir is containerd's root.
	ContainerdDir = StateDir + "/containerd"
	// StaticPodDir holds the manifests of static pods.
	StaticPodDir = StateDir + "/pod-manifests"
	// TempDir is for temporary files that may be large: on a machine, /tmp and root's home are in memory.
	TempDir = "/var/tmp"
	// ScratchPattern names, for os.MkdirTemp, a directory in TempDir that the next boot removes.
	ScratchPattern = "cairn-scratch-*"
)

// Paths in memory. Each boot begins without them.
const (
	// RunDir holds Cairn's sockets, logs and locks.
	RunDir = "/run/cairn"
	// SystemMount is where init mounts the partition CAIRN_SYS, read-only.
	SystemMount = RunDir + "/sys"
	// NotifyDir holds the sockets on which processes tell init that they are ready.
	NotifyDir = RunDir + "/notify"
	// NodeRunDir holds the kubelet's configuration and kubeconfigs.
	NodeRunDir = RunDir + "/node"
	// LogindSocket is where the process node listens for a shutdown.
	LogindSocket = NodeRunDir + "/logind.sock"
	// StoreSocket is where the store serves etcd's protocol.
	StoreSocket = RunDir + "/store.sock"
	// StoreAdminSocket is where the store answers the operator.
	StoreAdminSocket = RunDir + "/store-admin.sock"
	// ControlSocket is where a server's control plane answers the operator.
	ControlSocket = RunDir + "/control.sock"
	// NodeSocket is where an agent, which has no control plane, reports on its own pods.
	NodeSocket = RunDir + "/node.sock"
	// ContainerdRunDir holds containerd's socket and the state of the OCI runtimes.
	ContainerdRunDir = "/run/containerd"
	// ContainerdStateDir holds what containerd knows of running containers.
	ContainerdStateDir = RunDir + "/containerd"
	// ContainerdSocket is where containerd answers.
	ContainerdSocket = ContainerdRunDir + "/containerd.sock"
)

// Programs that other processes start.
const (
	Cairnctl   = "/usr/bin/cairnctl"
	CairnStore = "/usr/bin/cairn-store"
)

// HelmArgsOnStdin as its only argument makes the image's helm read the real ones from standard input, as a JSON list.
const HelmArgsOnStdin = "--cairn-args-on-stdin"

// TCP ports of a cluster. Package firewall has all others that a machine needs.
const (
	// APIPort is where a server's API server answers.
	APIPort = 6443
	// BalancerPort is where a node's balancer to the API servers listens, on the loopback address alone.
	BalancerPort = 6444
	// StorePort is where the members of a store reach each other.
	StorePort = 2380
)

// Address returns host:port.
func Address(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// OwnAPIServer returns the address at which a server reaches its own API server.
func OwnAPIServer() string { return Address("127.0.0.1", APIPort) }

// OwnBalancer returns the address of a node's balancer.
func OwnBalancer() string { return Address("127.0.0.1", BalancerPort) }
