package config

import (
	"net/url"

	"go.yaml.in/yaml/v3"
)

// Encryption names the ways by which a machine unlocks its data partition. With at least one, the partition is encrypted.
type Encryption struct {
	// TPM seals the key to the TPM 2.0 of a PC that starts by UEFI, and to the installed releases. Example: true
	TPM bool `yaml:"tpm,omitempty"`
	// Tang are servers of which any one unlocks the machine. The machine asks them by a cable and DHCP; with TPM, only if that refuses.
	// Example:
	//	- url: http://10.0.0.9:7500
	//	  thumbprint: l3fZGUCmnvKQF_OA6VZF9jf8z2sP1kR7pXw2mQ9sLtB
	Tang []TangServer `yaml:"tang,omitempty"`
}

// TangServer is a server of Tang, the network-bound disk encryption of Clevis.
type TangServer struct {
	// URL begins with http://. The protocol needs no TLS.
	URL string `yaml:"url,omitempty" check:"tangURL"`
	// Thumbprint is what tang-show-keys prints on the server.
	Thumbprint string `yaml:"thumbprint,omitempty" check:"thumbprint"`
}

// Wanted reports whether the data partition shall be encrypted.
func (e Encryption) Wanted() bool { return e.TPM || len(e.Tang) > 0 }

// maxTangServers keeps the token within the LUKS2 header.
const maxTangServers = 8

func tangURL(v string) string {
	const must = "must be http://HOST or http://HOST:PORT, perhaps with a path; Tang needs no TLS, and init has none"
	u, err := url.Parse(v)
	if err != nil || len(v) > 255 {
		return must
	}
	plain := url.URL{Scheme: "http", Host: u.Host, Path: u.Path} // without user, query and fragment
	return unless(u.Hostname() != "" && plain.String() == v, must)
}

func checkTangServerObject(r *reader, n *yaml.Node, path string) {
	switch {
	case get(n, "url") == nil:
		r.problem(n, path, "a Tang server needs url")
	case get(n, "thumbprint") == nil:
		r.problem(n, path, "a Tang server needs thumbprint; tang-show-keys prints it on the server")
	}
}

func (m *merger) checkEncryption(c Cairn) {
	given := get(m.root, "cairn", "encryption")
	namesNoWay := given != nil && !c.Encryption.Wanted() && get(given, "tpm") == nil
	switch {
	case namesNoWay:
		m.refuseNew(m.at("cairn", "encryption"), "has neither tpm nor a Tang server, so nothing is encrypted; add one, or delete this key")
	case len(c.Encryption.Tang) > maxTangServers:
		m.problem("must have at most 8 servers", "cairn", "encryption", "tang")
	case c.Encryption.Wanted() && len(c.DataSources) > 0:
		m.problem("an encrypted machine reads no CD, because a thief could put one in; remove this key or cairn.encryption", "cairn", "data_sources")
	}
}
