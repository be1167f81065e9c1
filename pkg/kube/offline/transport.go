package offline

import (
	"context"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd/api"
)

// Audience is a group of clients that share a stand-in.
type Audience string

const (
	// Kubelet gets a stand-in only if no server answers when it starts. Later it has all that it needs in memory, with real tokens.
	Kubelet Audience = "kubelet"
	// Network is kube-proxy, DNS, the pod network, the firewall and the policies. They get a stand-in whenever the servers are away.
	Network Audience = "network"
)

func (a Audience) socket(runDir string) string {
	return filepath.Join(runDir, "offline-"+string(a)+".sock")
}

const providerName = "cairn-offline"

// Provider returns the auth-provider of a kubeconfig whose clients ask the stand-in while there is one. That is the only way to wrap the
// transport of the kubelet, of kube-proxy and of CoreDNS. A process that reads the kubeconfig must call RegisterProvider first.
func (a Audience) Provider(runDir string) *api.AuthProviderConfig {
	return &api.AuthProviderConfig{Name: providerName, Config: map[string]string{"socket": a.socket(runDir)}}
}

// RegisterProvider tells client-go of the provider.
var RegisterProvider = sync.OnceValue(func() error {
	return rest.RegisterAuthProviderPlugin(providerName, func(_ string, config map[string]string, _ rest.AuthProviderConfigPersister) (rest.AuthProvider, error) {
		return provider{config["socket"]}, nil
	})
})

type provider struct{ socket string }

// Login does nothing: the kubeconfig has a certificate.
func (provider) Login() error { return nil }

// WrapTransport returns a transport that prefers the stand-in.
func (p provider) WrapTransport(servers http.RoundTripper) http.RoundTripper {
	return transport{p, servers, &http.Transport{DialTLSContext: p.dial, DisableKeepAlives: true}}
}

func (p provider) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", p.socket)
}

type transport struct {
	provider
	servers, standIn http.RoundTripper
}

// RoundTrip tries the socket first with a connection of its own, because a request that fails has lost its body.
//
// The CSINode is always the servers' matter. The kubelet asks for it each second, and calls its Node not Ready until it has written it.
func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasPrefix(r.URL.Path, "/apis/storage.k8s.io/v1/csinodes") {
		return t.servers.RoundTrip(r)
	}
	probe, err := t.dial(r.Context(), "", "")
	if err != nil {
		return t.servers.RoundTrip(r)
	}
	probe.Close()
	return t.standIn.RoundTrip(r)
}

// WrappedRoundTripper lets the kubelet close its connections after a failed heartbeat.
func (t transport) WrappedRoundTripper() http.RoundTripper { return t.servers }
