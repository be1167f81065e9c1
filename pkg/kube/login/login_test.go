package login

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"
)

func TestAccessChoosesServer(t *testing.T) {
	const silent, closed, ready, starting = 0, -1, http.StatusOK, http.StatusInternalServerError
	certificate, key, err := cert.GenerateSelfSignedCertKey("ana", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name           string
		current, other int
		context        string
		change         func(*api.Config)
		want           string
	}{
		{"the current one is dead", silent, ready, "", nil, "other"},
		{"it refuses connections", closed, ready, "", nil, "other"},
		{"it has no quorum", starting, ready, "", nil, "other"},
		{"only the other answers", closed, starting, "", nil, "other"},
		{"the other is dead", ready, silent, "", nil, "current"},
		{"it refuses the user", http.StatusUnauthorized, closed, "", nil, "current"},
		{"both are away", closed, closed, "", nil, "current"},
		{"a context was named", closed, ready, "current", nil, "current"},
		{"another user", closed, ready, "", func(c *api.Config) { c.AuthInfos["ben"], c.Contexts["other"].AuthInfo = c.AuthInfos["ana"], "ben" }, "current"},
		{"another cluster", closed, ready, "", func(c *api.Config) { c.Clusters["current"].CertificateAuthorityData = certificate }, "current"},
		{"a site of this hub", closed, ready, "", func(c *api.Config) { c.Clusters["other"].Server += "/apis/hub.cairn-os.io/v1" }, "current"},
		{"a token", closed, ready, "", func(c *api.Config) { c.AuthInfos["ana"] = &api.AuthInfo{Token: "of-all-shops"} }, "current"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			file := api.NewConfig()
			file.CurrentContext, file.AuthInfos["ana"] = "current", &api.AuthInfo{ClientCertificateData: certificate, ClientKeyData: key}
			for name, status := range map[string]int{"current": tt.current, "other": tt.other} {
				s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if status == silent {
						<-r.Context().Done()
						return
					}
					w.WriteHeader(status)
				}))
				defer s.Close()
				if status == closed {
					s.Close()
				}
				ca := pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: s.Certificate().Raw})
				file.Clusters[name] = &api.Cluster{Server: s.URL + "/" + name, CertificateAuthorityData: ca}
				file.Contexts[name] = &api.Context{Cluster: name, AuthInfo: "ana"}
			}
			if tt.change != nil {
				tt.change(file)
			}
			path := filepath.Join(t.TempDir(), "kubeconfig")
			if err := clientcmd.WriteToFile(*file, path); err != nil {
				t.Fatal(err)
			}
			if _, got, err := Access(t.Context(), path, tt.context); err != nil || got.Path != "/"+tt.want {
				t.Errorf("Access() = %v, %v; want the %s one", got, err, tt.want)
			}
		})
	}
}
