// Package login reads a person's kubeconfig by the rules of kubectl, so that tokens, proxies and login plug-ins work.
package login

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// headStart is how long a server may be silent before the next one is asked too, and patience how long all are waited for.
const headStart, patience = time.Second, 10 * time.Second

// server is an API server, with a client that has the credentials for it.
type server struct {
	client *http.Client
	url    *url.URL
}

// Access returns a client with the credentials of a kubeconfig's context, and the URL of that context's API server. An empty path
// means $KUBECONFIG or ~/.kube/config. An empty context means the current one, or if its server is not ready another context of the same
// cluster and user.
func Access(ctx context.Context, path, kubeContext string) (*http.Client, *url.URL, error) {
	rules := rulesFor(path)
	chosen, err := open(rules, kubeContext)
	if err != nil {
		return nil, nil, explain(err)
	}
	if file, err := rules.Load(); err == nil && kubeContext == "" {
		all := []server{chosen}
		for _, name := range alternatives(file) {
			if s, err := open(rules, name); err == nil {
				all = append(all, s)
			}
		}
		chosen = firstReady(ctx, all)
	}
	return chosen.client, chosen.url, nil
}

// AccessHTTP1 is Access for requests that switch protocols, which HTTP/2 cannot. It tries no other context.
func AccessHTTP1(path, kubeContext string) (*http.Client, *url.URL, error) {
	s, err := open(rulesFor(path), kubeContext, "http/1.1")
	if err != nil {
		return nil, nil, explain(err)
	}
	return s.client, s.url, nil
}

// Merged returns all that Access reads as one kubeconfig, with absolute paths. Its current context is kubeContext, unless that is empty.
func Merged(path, kubeContext string) ([]byte, error) {
	file, err := rulesFor(path).Load()
	if err != nil {
		return nil, explain(err)
	}
	file.CurrentContext = cmp.Or(kubeContext, file.CurrentContext)
	return clientcmd.Write(*file)
}

func rulesFor(path string) *clientcmd.ClientConfigLoadingRules {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = path
	return rules
}

func explain(err error) error {
	if clientcmd.IsEmptyConfig(err) {
		return errors.New("this command needs a kubeconfig: give --kubeconfig FILE, or set KUBECONFIG")
	}
	return fmt.Errorf("kubeconfig: %w", err)
}

// open offers protocols in the handshake; none means HTTP/2 and HTTP/1.
func open(rules *clientcmd.ClientConfigLoadingRules, kubeContext string, protocols ...string) (s server, err error) {
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: kubeContext}).ClientConfig()
	if err != nil {
		return s, err
	}
	config.UserAgent, config.NextProtos = "cairnctl", protocols
	if s.url, _, err = rest.DefaultServerUrlFor(config); err != nil {
		return s, err
	}
	s.client, err = rest.HTTPClientFor(config)
	return s, err
}

// alternatives returns the contexts that lead to other servers of the current context's cluster. They have its user, with a client
// certificate, and its CA. A user who logs in otherwise may be the same in many clusters, behind one proxy and its CA.
func alternatives(file *api.Config) (names []string) {
	current := file.Contexts[file.CurrentContext]
	if current == nil {
		return nil
	}
	own, user := file.Clusters[current.Cluster], file.AuthInfos[current.AuthInfo]
	if own == nil || user == nil || len(own.CertificateAuthorityData) == 0 || len(user.ClientCertificateData) == 0 || ofSite(own) {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(file.Contexts)) {
		c := file.Contexts[name]
		other := file.Clusters[c.Cluster]
		sameCluster := other != nil && !ofSite(other) && bytes.Equal(other.CertificateAuthorityData, own.CertificateAuthorityData)
		if sameCluster && c.AuthInfo == current.AuthInfo && other.Server != own.Server {
			names = append(names, name)
		}
	}
	return names
}

// ofSite reports whether c is a site behind a hub. The hub and all its sites have the same CA and the same user.
func ofSite(c *api.Cluster) bool { return strings.Contains(c.Server, "/apis/"+fleet.HubGroup+"/") }

// firstReady returns the server that is the first to say that it is ready. Earlier ones have a head start. If none is ready, it returns the
// first one that has answered at all, or else the first one: the command's own request then shows what is wrong.
func firstReady(ctx context.Context, all []server) server {
	if len(all) == 1 {
		return all[0]
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	type answer struct {
		server
		status int
	}
	answers := make(chan answer, len(all))
	for i, s := range all {
		go func() {
			_ = retry.Pause(ctx, time.Duration(i)*headStart) // else the request fails
			answers <- answer{s, s.readiness(ctx)}
		}()
	}
	best := answer{server: all[0]}
	for range all {
		switch a := <-answers; {
		case a.status == 0:
		case a.status < http.StatusInternalServerError: // a refusal would be the same everywhere
			return a.server
		case best.status == 0:
			best = a
		}
	}
	return best.server
}

// readiness returns the HTTP status of /readyz, or 0 if there is no answer.
func (s server) readiness(ctx context.Context) int {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url.JoinPath("readyz").String(), nil)
	if err != nil {
		return 0
	}
	response, err := s.client.Do(request)
	if err != nil {
		return 0
	}
	response.Body.Close()
	return response.StatusCode
}
