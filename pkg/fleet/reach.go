package fleet

import (
	"path"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
)

// A user reaches a site by a subresource of its Site in HubGroup. RBAC rules name it as sites/exec or sites/proxy, with the verb of the
// request and the verb of a remote.Level. The API server ends a request for a subresource of any other name after a minute.
const (
	// Exec runs a command of cairnctl by POST, as package remote describes. GET answers with a remote.NodeList.
	Exec = "exec"
	// Proxy carries requests to the site's API server, and connections to its machines.
	Proxy = "proxy"

	// NodeParameter names a machine in the query. Without it the hub chooses a server.
	NodeParameter = remote.NodeParameter
	// ExecPath is Exec on a link. As in each request for a user, the hub names the caller in remote.UserHeader and remote.LevelHeader.
	ExecPath = "/exec"

	// UserPrefix begins the name of a hub's user at a site, so that the hub cannot pass as one of the site's own.
	UserPrefix = "fleet:"
)

// ReachPath returns the path of a Site's subresource Exec or Proxy in the hub's API.
func ReachPath(namespace, name, subresource string) string {
	return path.Join(hubPath, "namespaces", namespace, Resource, name, subresource)
}
