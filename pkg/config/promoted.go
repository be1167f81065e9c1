package config

import "strings"

// PromotedFile is the config file, below layout.StateDir, of an agent that has become the server. Its name makes it the last source. It also
// ends the keys by which the agent joined, which no other source can do: the agent's token must never count as a first server's, which admits
// servers.
const PromotedFile = "config.d/zz-promoted.yaml"

// Promotes reports whether s is the PromotedFile.
func (s Source) Promotes() bool { return strings.HasSuffix(s.Name, "/"+PromotedFile) }

// forgetJoining removes the keys by which an agent joins from what is merged so far.
func (m *merger) forgetJoining() {
	for _, key := range []string{"role", "server_url", "token"} {
		take(get(m.root, "cairn"), key)
	}
}
