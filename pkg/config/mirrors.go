package config

import (
	"cmp"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Docker Hub has one name in images and another one in the network.
const HubName, HubHost = "docker.io", "registry-1.docker.io"

// MirrorsOf returns the mirrors of a registry in their order. The name of a repository follows the path of each.
func (r Registries) MirrorsOf(name string) (all []*url.URL, err error) {
	mirror, ok := r.Mirrors[name]
	if !ok {
		mirror = r.Mirrors["*"]
	}
	prefixes := slices.Sorted(maps.Values(mirror.Rewrite))
	for _, endpoint := range mirror.Endpoint {
		u, err := MirrorURL(endpoint)
		if err != nil {
			return nil, err
		}
		u.Path = cmp.Or(strings.TrimSuffix(u.Path, "/"), "/v2")
		if len(prefixes) > 0 {
			u.Path = path.Join(u.Path, strings.TrimSuffix(prefixes[0], "$1"))
		}
		all = append(all, u)
	}
	return all, nil
}

// TLSOf returns the TLS settings for a registry or a mirror.
func (r Registries) TLSOf(host string) RegistryTLS {
	return cmp.Or(r.Configs[host].TLS, r.Configs["*"].TLS)
}

// LoginOf returns the credentials for a host in the network.
func (r Registries) LoginOf(host string) RegistryAuth {
	if _, named := r.Configs[host]; !named && host == HubHost {
		host = HubName
	}
	return r.Configs[host].Auth
}
