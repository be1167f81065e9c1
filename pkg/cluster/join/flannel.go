package join

import (
	"context"

	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// AdoptFlannel writes the cluster's pod network into the membership at path, and reports whether that had another. A founding server
// that has lost its membership makes a new one with today's default, which an older cluster does not have.
func AdoptFlannel(ctx context.Context, client kubernetes.Interface, path string) (changed bool, err error) {
	cluster, err := LoadSettings(ctx, client)
	if err != nil {
		return false, err
	}
	m, err := membership.Load(path)
	if err != nil || m.Settings.Flannel == cluster.Flannel {
		return false, err
	}
	m.Settings.Flannel = cluster.Flannel
	err = m.Save(path)
	return err == nil, err
}
