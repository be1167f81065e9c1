package imagecache

import (
	"cmp"
	"context"
	"encoding/base64"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	hostconfig "github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/distribution/reference"

	"github.com/cairn-os/cairn/pkg/config"
)

// patience is how long a registry may take to answer. A lookup takes 5 s if the first name server is dead.
const patience = 10 * time.Second

// Registries reaches registries as this machine's containerd does.
type Registries struct {
	HostsDir string                         // has a hosts.toml for each registry with mirrors or TLS settings
	Logins   map[string]config.RegistryAuth // by host
}

// hosts returns the mirrors and the registry. They get login, or the machine's own if that is empty.
func (r Registries) hosts(ctx context.Context, login config.RegistryAuth) docker.RegistryHosts {
	return hostconfig.ConfigureHosts(ctx, hostconfig.HostOptions{
		HostDir: hostconfig.HostDirFromRoot(r.HostsDir),
		UpdateClient: func(c *http.Client) error {
			if t, ok := c.Transport.(*http.Transport); ok {
				t.DisableKeepAlives = true // nobody uses the client again
			}
			return nil
		},
		Credentials: func(host string) (user, secret string, err error) {
			a := cmp.Or(login, r.Logins[host])
			if a.Username != "" || a.Auth == "" {
				return a.Username, cmp.Or(a.Password, a.IdentityToken), nil
			}
			pair, err := base64.StdEncoding.DecodeString(a.Auth)
			user, secret, _ = strings.Cut(string(pair), ":")
			return user, secret, err
		},
	})
}

func (r Registries) resolver(ctx context.Context, login config.RegistryAuth) remotes.Resolver {
	return docker.NewResolver(docker.ResolverOptions{Hosts: r.hosts(ctx, login)})
}

// answer reports whether the registry of an image, or one of its mirrors, says something about it within limit. A refusal is an answer.
// containerd itself needs minutes to give up when packets vanish.
func (r Registries) answer(ctx context.Context, image reference.Named, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	hosts, err := r.hosts(ctx, config.RegistryAuth{})(reference.Domain(image))
	if err != nil {
		return true // the pull says what is wrong with the settings
	}
	answers := make(chan bool, len(hosts))
	for _, h := range hosts {
		go func() { answers <- h.Capabilities.Has(docker.HostCapabilityResolve) && hostAnswers(ctx, h, image) }()
	}
	for range hosts {
		if <-answers {
			return true
		}
	}
	return false
}

func hostAnswers(ctx context.Context, h docker.RegistryHost, image reference.Named) bool {
	u := url.URL{Scheme: h.Scheme, Host: h.Host, Path: path.Join(h.Path, reference.Path(image), "manifests", versionOf(image))}
	if h.Host != reference.Domain(image) {
		u.RawQuery = url.Values{"ns": {reference.Domain(image)}}.Encode() // tells a mirror which registry is meant
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, u.String(), nil)
	if err != nil {
		return false
	}
	response, err := h.Client.Do(request)
	if err != nil {
		return false
	}
	response.Body.Close()
	// Proxies and mirrors answer with 5xx when their own uplink is down.
	return response.StatusCode < http.StatusInternalServerError && response.StatusCode != http.StatusTooManyRequests
}

// versionOf returns the digest or the tag of a name from reference.ParseDockerRef, which has one of them.
func versionOf(image reference.Named) string {
	return image.String()[len(image.Name())+1:]
}
