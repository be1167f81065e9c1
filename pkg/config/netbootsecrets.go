package config

import (
	"bytes"
	"maps"
	"net/url"
	"slices"

	"go.yaml.in/yaml/v3"
)

// PassedOnToAnybody is PassedOn for an agent that may be any device. It leaves out the secrets, and returns the names of the keys and files
// that had some.
func (c *Config) PassedOnToAnybody() (next *Config, withheld []string) {
	withhold := func(name string, had bool) {
		if had {
			withheld = append(withheld, name)
		}
	}
	next = c.PassedOn(RoleAgent)
	own := &next.Cairn
	withhold("cairn.password", own.Password != "")
	withhold("cairn.environment", len(own.Environment) > 0)
	withhold("cairn.fleet", own.Fleet.Token != "")
	own.Password, own.Environment, own.Fleet = "", nil, Fleet{}

	var hadLogins bool
	own.Registries, hadLogins = own.Registries.withoutLogins()
	withhold("the logins in cairn.registries", hadLogins)
	if u, err := url.Parse(own.Upgrade.Source); err == nil && u.User != nil {
		u.User = nil
		own.Upgrade.Source = u.String()
		withhold("the login in cairn.upgrade.source", true)
	}

	next = next.PassedOn(RoleAgent) // without the files that only logins named
	files := next.WriteFiles
	next.WriteFiles = nil
	for _, f := range files {
		data, _ := f.Data() // c is checked
		if f.Path == K3sRegistries {
			registries, _ := parseRegistries(f.Path, data, false) // nobody uses a wrong file
			registries, hadLogins = registries.withoutLogins()
			withhold("the logins in "+f.Path, hadLogins)
			text, _ := yaml.Marshal(registries) // it has only text
			f.Content, f.Encoding = string(text), ""
		} else if bytes.Contains(data, []byte("PRIVATE KEY-----")) {
			withhold(f.Path, true)
			continue
		}
		next.WriteFiles = append(next.WriteFiles, f)
	}
	return next, slices.Compact(withheld)
}

// withoutLogins returns r without passwords, tokens and client certificates, and whether it had any.
func (r Registries) withoutLogins() (_ Registries, had bool) {
	r.Configs = maps.Clone(r.Configs)
	for name, was := range r.Configs {
		now := Registry{TLS: RegistryTLS{CAFile: was.TLS.CAFile, InsecureSkipVerify: was.TLS.InsecureSkipVerify}}
		had = had || now != was
		if r.Configs[name] = now; now == (Registry{}) {
			delete(r.Configs, name)
		}
	}
	return r, had
}
