package clusterbench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"

	"github.com/cairn-os/cairn/pkg/build/child"
)

// owner uses a cluster from a workstation, with the image's kubectl and Helm.
type owner struct {
	tree string // of the image
	dir  string // has the file "kubeconfig", and is the owner's home
}

// newOwner writes config into dir, and returns an owner who uses it.
func newOwner(tree, dir string, config *rest.Config) (owner, error) {
	file := api.Config{
		Clusters: map[string]*api.Cluster{"bench": {Server: config.Host, CertificateAuthority: config.CAFile, CertificateAuthorityData: config.CAData}},
		AuthInfos: map[string]*api.AuthInfo{"bench": {
			ClientCertificate: config.CertFile, ClientCertificateData: config.CertData, ClientKey: config.KeyFile, ClientKeyData: config.KeyData,
		}},
		Contexts:       map[string]*api.Context{"bench": {Cluster: "bench", AuthInfo: "bench"}},
		CurrentContext: "bench",
	}
	return owner{tree, dir}, clientcmd.WriteToFile(file, filepath.Join(dir, "kubeconfig"))
}

// run runs command lines without quotes, such as "kubectl get pods", in the owner's home, until one fails.
func (o owner) run(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		words := strings.Fields(line)
		cmd := exec.CommandContext(ctx, filepath.Join(o.tree, "usr/bin", words[0]), words[1:]...)
		cmd.Dir, cmd.Env = o.dir, []string{"HOME=" + o.dir, "KUBECONFIG=" + filepath.Join(o.dir, "kubeconfig")}
		if _, err := child.Output(cmd); err != nil {
			return fmt.Errorf("%s: %w", line, err)
		}
	}
	return nil
}

// write puts files into the owner's home.
func (o owner) write(files map[string]string) error {
	for name, text := range files {
		path := filepath.Join(o.dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// apply applies a manifest.
func (o owner) apply(ctx context.Context, manifest string) error {
	if err := o.write(map[string]string{"manifest.yaml": manifest}); err != nil {
		return err
	}
	return o.run(ctx, "kubectl apply --filename=manifest.yaml")
}

// useOnce does what makes an API server build its large caches: it applies an object, reads a schema and installs a chart. It starts no pod.
func (o owner) useOnce(ctx context.Context) error {
	if err := o.write(map[string]string{
		"prices.yaml":      "{apiVersion: v1, kind: ConfigMap, metadata: {name: prices}, data: {milk: '1.09'}}",
		"chart/Chart.yaml": "{apiVersion: v2, name: till, version: 1.0.0}",
		"chart/templates/till.yaml": `{apiVersion: apps/v1, kind: Deployment, metadata: {name: till}, spec: {replicas: 0,
  selector: {matchLabels: {app: till} }, template: {metadata: {labels: {app: till} }, spec: {containers: [{name: till, image: till}]} } } }`,
	}); err != nil {
		return err
	}
	return o.run(ctx,
		"kubectl apply --filename=prices.yaml", "kubectl explain deployment.spec", "helm install till ./chart",
		"kubectl get --raw=/openapi/v2", // as Helm 3 and Argo CD do
	)
}
