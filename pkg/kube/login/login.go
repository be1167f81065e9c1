// Package login reads a person's kubeconfig by the rules of kubectl, so that tokens, proxies and login plug-ins work.
package login

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"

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
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = path
	chosen, err := open(rules, kubeContext)
	if clientcmd.IsEmptyConfig(err) {
		return nil, nil, errors.New("this command needs a kubeconfig: give --kubeconfig FILE, or set KUBECONFIG")
	}
	if err != nil {
		return nil, nil, fmt.Errorf("kubeconfig: %w", err)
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

func open(rules *clientcmd.ClientConfigLoadingRules, kubeContext string) (s server, err error) {
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: kubeContext}).ClientConfig()
	if err != nil {
		return s, err
	}
	config.UserAgent = "cairnctl"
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
	if own == nil || user == nil || len(own.CertificateAuthorityData) == 0 || len(user.ClientCertificateData) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(file.Contexts)) {
		c := file.Contexts[name]
		other := file.Clusters[c.Cluster]
		sameCluster := other != nil && bytes.Equal(other.CertificateAuthorityData, own.CertificateAuthorityData)
		if sameCluster && c.AuthInfo == current.AuthInfo && other.Server != own.Server {
			names = append(names, name)
		}
	}
	return names
}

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
