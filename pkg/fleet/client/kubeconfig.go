package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// Kubeconfig is a kubeconfig. It keeps all that clusters and users have, so each way to log in works.
type Kubeconfig struct {
	APIVersion     string            `json:"apiVersion" yaml:"apiVersion"`
	Kind           string            `json:"kind" yaml:"kind"`
	CurrentContext string            `json:"current-context" yaml:"current-context"`
	Contexts       []kubeconfigEntry `json:"contexts" yaml:"contexts"`
	Clusters       []kubeconfigEntry `json:"clusters" yaml:"clusters"`
	Users          []kubeconfigEntry `json:"users" yaml:"users"`
}

type kubeconfigEntry struct {
	Name    string         `json:"name" yaml:"name"`
	Context map[string]any `json:"context,omitempty" yaml:"context,omitempty"`
	Cluster map[string]any `json:"cluster,omitempty" yaml:"cluster,omitempty"`
	User    map[string]any `json:"user,omitempty" yaml:"user,omitempty"`
}

func entryOf(all []kubeconfigEntry, name any) kubeconfigEntry {
	for _, e := range all {
		if e.Name == name {
			return e
		}
	}
	return kubeconfigEntry{}
}

// Kubeconfig returns a kubeconfig for the API server of a site. It has the user and the CA of the current context of own, which is the
// hub's kubeconfig. The files that own names are relative to dir.
func (c Client) Kubeconfig(ctx context.Context, name string, own []byte, dir string) (Kubeconfig, error) {
	site, err := c.Find(ctx, name)
	if err != nil {
		return Kubeconfig{}, err
	}
	return siteKubeconfig(own, dir, site.Name, c.proxyURL(site))
}

func (c Client) proxyURL(site fleet.Metadata) *url.URL {
	return c.API.Server.JoinPath(fleet.ReachPath(site.Namespace, site.Name, fleet.Proxy))
}

func siteKubeconfig(own []byte, dir, site string, server *url.URL) (Kubeconfig, error) {
	var hub Kubeconfig
	if yaml.Unmarshal(own, &hub) != nil { // its error may quote a key
		return Kubeconfig{}, errors.New("the hub's kubeconfig is not valid")
	}
	current := entryOf(hub.Contexts, hub.CurrentContext).Context
	cluster, user := entryOf(hub.Clusters, current["cluster"]), entryOf(hub.Users, current["user"])
	if cluster.Cluster == nil || user.User == nil {
		return Kubeconfig{}, fmt.Errorf("the context %q of the hub's kubeconfig lacks its cluster or its user", hub.CurrentContext)
	}
	for key, in := range map[string]map[string]any{"certificate-authority": cluster.Cluster, "client-certificate": user.User, "client-key": user.User} {
		if file, _ := in[key].(string); file != "" && !filepath.IsAbs(file) {
			in[key] = filepath.Join(dir, file)
		}
	}
	cluster.Name, cluster.Cluster["server"] = site, server.String()
	return Kubeconfig{
		APIVersion: "v1", Kind: "Config", CurrentContext: site, Clusters: []kubeconfigEntry{cluster}, Users: []kubeconfigEntry{user},
		Contexts: []kubeconfigEntry{{Name: site, Context: map[string]any{"cluster": site, "user": user.Name}}},
	}, nil
}
