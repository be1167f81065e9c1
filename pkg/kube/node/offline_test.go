package node

import (
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/offline"
)

// noServer stands in the place of the network.
type noServer struct{}

var errNoServer = errors.New("no server answers")

func (noServer) RoundTrip(*http.Request) (*http.Response, error) { return nil, errNoServer }

// TestOnlyChosenClientsAskTheRecord fails if client-go drops the auth-provider of a kubeconfig, which is the only way into the kubelet,
// kube-proxy and CoreDNS. The plain kubeconfig must not have it: readiness would then confirm a release by the record.
func TestOnlyChosenClientsAskTheRecord(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	o := Options{TLSDir: t.TempDir(), RunDir: t.TempDir()}
	certificate, key, err := cert.GenerateSelfSignedCertKey("till", nil, nil)
	check(err)
	check(os.WriteFile(pki.CertFile(o.TLSDir, pki.ServerCA), certificate, 0o600))
	check(os.WriteFile(pki.PairFile(o.TLSDir, pki.KubeletClient), append(certificate, key...), 0o600))
	check(o.prepare())
	for _, a := range []offline.Audience{offline.Kubelet, offline.Network} {
		l, err := net.Listen("unix", a.Provider(o.RunDir).Config["socket"])
		check(err)
		defer l.Close()
		go func() { _ = http.Serve(l, http.NotFoundHandler()) }() // it fails when l is closed
	}
	for path, want := range map[string]error{o.KubeconfigOf(offline.Kubelet): nil, o.KubeconfigOf(offline.Network): nil, o.Kubeconfig(): errNoServer} {
		config, err := clientcmd.BuildConfigFromFlags("", path)
		check(err)
		config.Wrap(func(http.RoundTripper) http.RoundTripper { return noServer{} })
		client, err := rest.HTTPClientFor(config)
		check(err)
		answer, err := client.Get(config.Host + "/api/v1/nodes")
		if !errors.Is(err, want) {
			t.Errorf("%s: error %v; want %v", filepath.Base(path), err, want)
		}
		if err == nil {
			answer.Body.Close()
		}
	}
}
