package bundle

import (
	"context"
	"net/http"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
)

const secretsPath = "/api/v1/namespaces/" + Namespace + "/secrets/"

// Secret is one of those of a bundle.
type Secret struct {
	Metadata struct {
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Data map[string][]byte `json:"data"`
}

// Load returns a Secret. One that is missing has no Data.
func Load(ctx context.Context, api kubeclient.Client, name string) (s Secret, err error) {
	if err = api.Do(ctx, kubeclient.Request{Path: secretsPath + name}, &s); kubeclient.Code(err) == http.StatusNotFound {
		return s, nil
	}
	return s, err
}

// Store creates a Secret, or replaces its data.
func Store(ctx context.Context, api kubeclient.Client, name string, data map[string][]byte) error {
	return api.Apply(ctx, secretsPath+name, map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": map[string]any{"name": name}, "data": data})
}
