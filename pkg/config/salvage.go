package config

import (
	"bytes"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// Salvage returns the values of sources that are right by themselves. Of a source that is no YAML it reads each key of the
// top level alone. The result is not fit to run a node with; see Reachable.
func Salvage(sources []Source) *Config {
	m := salvaged(sources)
	c := new(decode[Config](m.root))
	if all := c.Cairn.Network.Interfaces; len(all) > 0 && strings.Contains(m.problems.Error(), "cairn.network.interfaces") {
		all[Others] = Interface{DHCP: true} // the one that was dropped may be the uplink
	}
	c.SSHAuthorizedKeys = slices.DeleteFunc(c.SSHAuthorizedKeys, func(key string) bool {
		return strings.HasPrefix(key, "http://") && !m.k3os[m.at("ssh_authorized_keys").File] // see checkEffects
	})
	return c
}

func salvaged(sources []Source) *merger {
	m := newMerger()
	for _, s := range sources {
		if m.read(s) == nil {
			continue
		}
		for _, part := range topLevel(s.Data) {
			_ = m.read(Source{Name: s.Name, Data: part}) // the broken one is lost
		}
	}
	m.translate()
	return m
}

// topLevel cuts a config file before each key of the top level. It takes a tab for two spaces.
func topLevel(data []byte) (parts [][]byte) {
	data = bytes.ReplaceAll(yamltext.New(data).Data, []byte("\t"), []byte("  "))
	const most = 100 // more than a config file has keys
	for line := range bytes.Lines(data) {
		if len(parts) == 0 || !bytes.ContainsAny(line[:1], " -#\n") || bytes.HasPrefix(line, []byte("---")) {
			if len(parts) == most {
				break
			}
			parts = append(parts, nil)
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], line...)
	}
	return parts
}

// Reachable returns the part of c that lets its owner reach the machine: name, network, keys and password. It also returns
// that part as a config file.
func (c *Config) Reachable() (*Config, []byte, error) {
	part := &Config{Hostname: c.Hostname, SSHAuthorizedKeys: c.SSHAuthorizedKeys, Cairn: Cairn{
		Password: c.Cairn.Password, Cluster: Cluster{UniqueName: c.Cairn.Cluster.UniqueName}, Modules: c.Cairn.Modules, Environment: c.Cairn.Environment,
		DNSNameservers: c.Cairn.DNSNameservers, NTPServers: c.Cairn.NTPServers, Network: c.Cairn.Network, WiFi: c.Cairn.WiFi,
		SerialConsole: c.Cairn.SerialConsole,
	}}
	if len(c.Cairn.WiFi) > 0 {
		part.Cairn.WiFiCountry = c.Cairn.WiFiCountry
	}
	for _, f := range c.WriteFiles {
		if strings.HasPrefix(f.Path, LocalCACerts) || slices.ContainsFunc(c.Cairn.WiFi, func(w WiFi) bool { return w.Enterprise.usesFile(f.Path) }) {
			part.WriteFiles = append(part.WriteFiles, f)
		}
	}
	text, err := part.Marshal()
	if _, wrong := Parse("", text); wrong != nil {
		part.Cairn.Network.Interfaces = nil // they do not fit together, so DHCP is the best guess
		text, err = part.Marshal()
	}
	return part, text, err
}
