package config

import (
	"fmt"
	"reflect"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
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

// checkTokens refuses short tokens. It accepts them in a document of k3OS, which allowed them; see Warnings.
func (m *merger) checkTokens(c *Config) {
	for _, t := range firstTokens {
		if isShort(c, t.of(c)) && !m.k3os[m.files[get(get(m.root, "cairn"), t.key)]] {
			m.problem(fmt.Sprintf("it admits %s: want at least %d characters; %s", t.admits, minSecret, makeSecret), "cairn", t.key)
		}
	}
}

// Warnings returns messages for the owner about settings that work but are not good. They contain no secret. line is
// the kernel command line.
func Warnings(c *Config, line cmdline.Line) []string {
	var all []string
	given := inLine(line)
	for _, t := range firstTokens {
		if given != nil && get(given, t.key) != nil {
			all = append(all, "cairn."+t.key+" is on the kernel command line, where every process and every pod can read it (/proc/cmdline): "+
				"put it into the configuration file instead")
		}
		if isShort(c, t.of(c)) {
			all = append(all, fmt.Sprintf("cairn.%s has less than %d characters and can be guessed; it admits %s: %s", t.key, minSecret, t.admits, makeSecret))
		}
	}
	if c.EffectiveRole() != RoleServer && (len(c.Cairn.Cluster.Disable) > 0 || c.Cairn.Cluster.VirtualIP != "") {
		all = append(all, "cairn.cluster.disable and virtual_ip count only on servers, which decide for the whole cluster: set them there")
	}
	return all
}

// inLine returns the keys below cairn that the command line contains, by themselves or in k3s's arguments; nil for none.
func inLine(line cmdline.Line) *yaml.Node {
	s := CommandLine(line)
	tree, _, err := s.read()
	if err != nil {
		return nil // Merge has refused it
	}
	m := newMerger()
	m.merge(m.root, tree, field{typ: reflect.TypeFor[Config]()}, s.Name)
	m.applyK3s()
	return get(m.root, "cairn")
}
