// Package tunnel carries the apiserver's connections to kubelets, pods and services through connections that the nodes
// open. No port of a node need be reachable, and one port of a server is enough.
//
// The apiserver's egress selector asks the server's unix socket for a connection by HTTP CONNECT. The server sends the same
// request to a node, as a stream of HTTP/2, and the node dials. Each stream has a window of its own: a `kubectl logs -f` that
// nobody reads stalls no other connection. DESIGN.md has the details, and says why Konnectivity's own server and agent are not
// used.
//
// The apiserver is trusted to name any destination, as it could reach the kubelets and pods without a tunnel; the node filters
// nothing. A node is believed only what its certificate says: its name. An address that it claims counts if the cluster
// recorded it for that node. Connections for no node in particular go through the server's own node or that of another server,
// never through an agent: it could read them.
//
// A link is a second connection of the same kind, which cairnd opens. It carries requests to cairnd's own handler, and dials nothing.
package tunnel

import (
	"fmt"
	"net/http"
	"time"
)

const (
	// Path is where Handler is served on the apiserver's port.
	Path = "/cairn/v1/tunnel"

	upgrade         = "cairn-tunnel"    // the protocol that a node asks for
	addressesHeader = "Cairn-Addresses" // the addresses of the node that asks

	// maxStreams bounds the connections that one tunnel carries at a time.
	maxStreams = 4096
	// streamWindow is how much one connection may have in flight, and the most that a stalled one holds in memory at the
	// reading end. At a round trip of 300 ms it still gives 850 kB/s. The window of the tunnel is that of all streams
	// together, so that stalled ones take nothing from the others. net/http documents a limit of 4 MiB and has none; should that
	// change, TestStalledConnections fails.
	streamWindow = 256 << 10
	tunnelWindow = maxStreams * streamWindow

	handshakeTimeout = 10 * time.Second
	// pingAfter is how long a tunnel may be silent before either end asks whether the other still lives. The answer may take
	// as long.
	pingAfter = 4500 * time.Millisecond
	// longestPingAnswer is how long the answer may take where pings are rarer than that.
	longestPingAnswer = 20 * time.Second
)

// http2Only and http2Config make a tunnel's connection speak HTTP/2 from its first byte.
func http2Only() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true) // TLS is below
	return p
}

func http2Config(ping time.Duration) *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams: maxStreams, MaxReceiveBufferPerStream: streamWindow, MaxReceiveBufferPerConnection: tunnelWindow,
		SendPingTimeout: ping, PingTimeout: min(ping, longestPingAnswer),
	}
}

// EgressConfig returns the file for the apiserver's --egress-selector-config-file. It holds only `cluster`: with entries for
// `controlplane` and `etcd`, even direct ones, the apiserver would dial these by TCP only, and the store is a unix socket.
func EgressConfig(socket string) []byte {
	return fmt.Appendf(nil, `apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
- name: cluster
  connection:
    proxyProtocol: HTTPConnect
    transport:
      uds:
        udsName: %q
`, socket)
}
