package fleet

const (
	// ProxyPath is Proxy on a link. A path of Kubernetes' API or SSHPath follows both. Package forward carries the requests.
	ProxyPath = "/proxy"
	// SSHPath switches a GET to SSHProtocol: the bytes of a connection to port 22 of the machine in NodeParameter.
	SSHPath     = "/ssh"
	SSHProtocol = "cairn-ssh"
)
