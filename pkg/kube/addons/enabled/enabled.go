// Package enabled tells nodes which add-ons their cluster has. The servers' configuration decides, and the leading server writes
// that into the ConfigMap kube-system/cairn-addons once the nodes have the rights that the add-ons need.
package enabled

import (
	"context"
	"errors"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// The add-ons, as cairn.cluster.disable names them.
const (
	DNS           = "dns"
	Metrics       = "metrics-server"
	LoadBalancer  = "servicelb"
	Storage       = "local-storage"
	NetworkPolicy = "network-policy"
	Helm          = "helm"
	Traefik       = "traefik"
)

// ConfigMaps of kube-system that nodes may read.
const (
	// ConfigMap lists the add-ons.
	ConfigMap = "cairn-addons"
	// CustomDNS has the owner's parts of the Corefile.
	CustomDNS = "coredns-custom"
)

// ErrChanged says that an add-on was switched on or off. The process ends, and starts again with the new ones.
var ErrChanged = errors.New("the servers have switched add-ons on or off")

// Set is the data of the ConfigMap.
type Set map[string]string

// Has reports whether an add-on is on.
func (s Set) Has(addon string) bool { return s[addon] == "true" }

// Await asks until the cluster answers, or ctx ends. Unlike an informer it does not ask less often while a server starts.
func Await(ctx context.Context, client kubernetes.Interface) (s Set, err error) {
	err = retry.Poll(ctx, 500*time.Millisecond, func(ctx context.Context) bool {
		s, err = Get(ctx, client)
		return err == nil
	})
	return s, err
}

// Get asks once.
func Get(ctx context.Context, client kubernetes.Interface) (Set, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	m, err := client.CoreV1().ConfigMaps(metav1.NamespaceSystem).Get(ctx, ConfigMap, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	return m.Data, nil
}

// Watch returns ErrChanged once the cluster has other add-ons than s.
func (s Set) Watch(ctx context.Context, client kubernetes.Interface) error {
	informer := changes.ConfigMap(client, ConfigMap)
	changed, err := changes.Start(ctx, informer)
	for err == nil && changed.Wait(ctx, time.Hour) {
		if now := changes.List[corev1.ConfigMap](informer); len(now) == 1 && !maps.Equal(s, now[0].Data) {
			return ErrChanged
		}
	}
	return err
}
