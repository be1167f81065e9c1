package addons

import (
	"context"
	"os"
	"path/filepath"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/problem"
)

// unreadSettings warns of the files and objects by which people steer k3s's add-ons, and that have no effect on Cairn's.
func (s *Server) unreadSettings(ctx context.Context, client kubernetes.Interface) (found problem.List) {
	for _, k3s := range []struct{ addon, manifest, configMap, advice string }{
		{enabled.DNS, "coredns.yaml", "coredns", "Put your settings into the ConfigMap coredns-custom; see `cairnctl help services`."},
		{enabled.Storage, "local-storage.yaml", "local-path-config", "Use a StorageClass with the parameter nodePath; see `cairnctl help volumes`."},
		{enabled.Traefik, "traefik.yaml", "", ""},
		{enabled.Metrics, "metrics-server", "", ""},
	} {
		if s.Cluster.Disabled(k3s.addon) {
			continue
		}
		skip := filepath.Join(s.manifests(), k3s.manifest+".skip")
		if _, err := os.Stat(skip); err == nil {
			found = append(found, problem.AddonSettingIgnored.New(skip, "it does not disable the add-on").WithRemedy("Add %s to cairn.cluster.disable.", k3s.addon))
		}
		if k3s.configMap == "" {
			continue
		}
		if _, err := client.CoreV1().ConfigMaps(metav1.NamespaceSystem).Get(ctx, k3s.configMap, metav1.GetOptions{}); err == nil {
			found = append(found, problem.AddonSettingIgnored.New("ConfigMap kube-system/"+k3s.configMap, "Cairn does not read it").WithRemedy("%s", k3s.advice))
		}
	}
	return found
}
