package config

import (
	"slices"
	"strconv"

	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Hub makes a server the hub of a fleet.
type Hub struct {
	// Port is the TCP port to which the sites connect. Default: this server is no hub. Example: 8443
	Port int `yaml:"port,omitempty" check:"hubPort"`
}

// Fleet makes a cluster a site of a hub. Only servers link to the hub. The other machines accept the keys, so that all can have one file.
type Fleet struct {
	// URL is that of the hub, without a path. Example: https://hub.example.com:8443
	URL string `yaml:"url,omitempty" check:"hubURL"`
	// Token pins the hub's key, and lets a new site wait for its approval. `cairnctl fleet token create` prints it on the hub.
	// Example:
	//	"K105f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b\
	//	::q7w2ke:mq5sltb4vnc2kr7pxw2mq5sltb4vnc2k"
	Token string `yaml:"token,omitempty" check:"hubToken" secret:""`
	// Allow is the most that the hub's users may do here: view, operate or admin. Default: operate. Example: view
	Allow Allowance `yaml:"allow,omitempty" check:"allowance"`
	// Signers are the public SSH keys whose bundles this machine takes. Whoever has one of them can become root here. Default: none.
	// Example:
	//	- ssh-ed25519
	//	  AAAAC3NzaC1lZDI1NTE5AAAAIErxru/WuVbx6B97wBqyJUVytlRHXXxGQ8GCMYvgg5wR
	Signers []string `yaml:"signers,omitempty" check:"signer"`
}

// IsZero reports whether no key is set.
func (f Fleet) IsZero() bool {
	return f.URL == "" && f.Token == "" && f.Allow == "" && len(f.Signers) == 0
}

// Allowance is the most that a hub may do at a site.
type Allowance string

// The allowances. Each includes those before it.
const (
	AllowView    Allowance = "view"
	AllowOperate Allowance = "operate"
	AllowAdmin   Allowance = "admin"
)

// Allowed returns Allow, or its default.
func (f Fleet) Allowed() Allowance {
	if f.Allow == "" {
		return AllowOperate
	}
	return f.Allow
}

func hubURL(v string) string {
	return unless(serverURL(v) == "", "must be https://HOST or https://HOST:PORT of the hub, and nothing after it")
}

// hubToken refuses a plain secret, because only the hash in a whole token proves which hub answers.
func hubToken(v string) string {
	t, err := token.Parse(v)
	whole := err == nil && plainToken(v) == "" && !t.Plain() && !t.Truncated()
	return unless(whole, "must be a whole token of the hub, K10<64 hexadecimal digits>::ID:SECRET; copy it again")
}

// signer refuses options and certificates, because nothing would enforce what they say.
func signer(v string) string {
	key, _, options, rest, err := ssh.ParseAuthorizedKey([]byte(v))
	_, certificate := key.(*ssh.Certificate)
	plain := err == nil && len(options) == 0 && len(rest) == 0 && !certificate
	return unless(plain, "must be one public SSH key without options, such as: ssh-ed25519 AAAA... comment")
}

// serverPorts are the TCP ports on which a server may listen already. Package firewall names those that layout does not.
var serverPorts = []int{22, 53, layout.StorePort, layout.APIPort, layout.BalancerPort, 6445, 6446, 6447, 6448, 10248, 10249, 10250, 10256, 10257, 10259}

func hubPort(v string) string {
	if n, _ := strconv.Atoi(v); slices.Contains(serverPorts, n) {
		return "must be a port that Cairn does not use itself, such as 8443"
	}
	return between(1, 65535)(v)
}

func (m *merger) checkFleet(c *Config) {
	if role := c.EffectiveRole(); c.Cairn.Hub.Port != 0 && role != RoleServer {
		m.problem("only a server can be a hub, and this machine is of the role "+role, "cairn", "hub", "port")
	}
	switch f := c.Cairn.Fleet; {
	case f.URL != "" && f.Token == "":
		m.lacks("needs cairn.fleet.token as well; `cairnctl fleet token create` prints one on the hub", "cairn", "fleet", "url")
	case f.URL == "" && !f.IsZero():
		m.lacks("needs cairn.fleet.url as well, the https://HOST of the hub", "cairn", "fleet")
	}
}
