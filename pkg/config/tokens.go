package config

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/cluster/token"
)

// minSecret is the minimum length of a token that a person chose for a first server. Whoever has it can add machines to
// the cluster. Whoever listens while a machine joins can try to guess it.
const minSecret = 16

const makeSecret = "make one with `head -c 18 /dev/urandom | base64`"

// firstTokens are the keys by which the owner of a first server chooses tokens.
var firstTokens = []struct {
	key    string
	of     func(*Config) string
	admits string
}{
	{"token", func(c *Config) string { return c.Cairn.Token }, "servers, which get all of the cluster's secrets"},
	{"agent_token", func(c *Config) string { return c.Cairn.AgentToken }, "agents, which get the secrets of their pods"},
}

// isShort reports whether the machine begins a cluster with a token that can be guessed. When a machine joins, the
// cluster has already decided.
func isShort(c *Config, text string) bool {
	if c.EffectiveRole() != RoleServer || c.Cairn.ServerURL != "" {
		return false
	}
	t, err := token.Parse(text)
	return err == nil && len(t.Secret) < minSecret
}

// checkTokens refuses an owner's short tokens. In a config file of k3OS, which allowed them, it warns.
func (m *merger) checkTokens(c *Config) {
	if t, err := token.Parse(c.Cairn.Token); err == nil && c.Cairn.ServerURL != "" {
		switch {
		case t.Plain():
			m.warn(m.at("cairn", "token"), "a plain secret does not prove which server answers; prefer the token that `cairnctl token show` prints")
		case t.Truncated():
			m.warn(m.at("cairn", "token"), "the end of the token is missing, so the server will refuse it; copy the whole token again")
		}
	}
	for _, t := range firstTokens {
		if m.owners && isShort(c, t.of(c)) {
			m.complain(m.at("cairn", t.key), fmt.Sprintf("it admits %s, so it must have at least %d characters; %s", t.admits, minSecret, makeSecret))
		}
	}
}

// warnOfSecrets warns of secrets in the tree of the kernel command line.
func (r *reader) warnOfSecrets(tree *yaml.Node) {
	const message = "whoever can ask the boot server, and each privileged pod, can read the secret in /proc/cmdline; put it into the configuration file instead"
	for _, key := range []string{"token", "agent_token", "password", "backup.passphrase", "backup.s3.secret_key", "fleet.token"} {
		if n := get(tree, strings.Split("cairn."+key, ".")...); n != nil {
			r.warn(n, "cairn."+key, message)
		}
	}
	for i, n := range entries(get(tree, "cairn", "k3s_args")) {
		name, _, _ := strings.Cut(n.Value, "=")
		if secret := strings.HasSuffix(name, "token") || strings.HasSuffix(name, "secret-key"); secret && strings.HasPrefix(name, "-") {
			r.warn(n, element("cairn.k3s_args", i), message)
		}
	}
}
