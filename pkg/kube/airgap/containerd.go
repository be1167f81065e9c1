package airgap

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
)

const (
	// namespace is the one of Kubernetes' images in containerd.
	namespace = "k8s.io"
	// The labels by which containerd's CRI plugin knows its images.
	managedLabel, managed = "io.cri-containerd.image", "managed"
	pinnedLabel, pinned   = "io.cri-containerd.pinned", "pinned"
)

// Containerd is the image store of a containerd.
type Containerd struct{ Client *client.Client }

var _ Store = Containerd{}

// Import takes archives of Docker's and OCI's layout, plain or compressed with gzip or zstd, and unpacks the images for
// this machine's architecture.
func (c Containerd) Import(ctx context.Context, r io.Reader) (names []string, err error) {
	ctx = namespaces.WithNamespace(ctx, namespace)
	ctx, release, err := c.Client.WithLease(ctx) // nothing is collected before it is named
	if err != nil {
		return nil, fmt.Errorf("lease: %w", err)
	}
	defer func() { err = errors.Join(err, release(context.WithoutCancel(ctx))) }()
	plain, err := compression.DecompressStream(r)
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	defer plain.Close()
	imported, err := c.Client.Import(ctx, plain, client.WithImageLabels(map[string]string{managedLabel: managed}))
	if errors.Is(err, images.ErrEmptyWalk) {
		return nil, fmt.Errorf("it has no image for this machine; pull and save it with --platform %s", platforms.DefaultString())
	}
	if err != nil {
		return nil, err
	}
	for _, i := range imported {
		if err := client.NewImage(c.Client, i).Unpack(ctx, ""); err != nil {
			return names, fmt.Errorf("unpack %s: %w", i.Name, err)
		}
		names = append(names, i.Name)
	}
	return names, nil
}

// Pin sets or removes the label by which the kubelet knows images that it must not remove.
func (c Containerd) Pin(ctx context.Context, name string, keep bool) (bool, error) {
	ctx = namespaces.WithNamespace(ctx, namespace)
	i, err := c.Client.ImageService().Get(ctx, name)
	if errdefs.IsNotFound(err) {
		return false, nil
	}
	want := ""
	if keep {
		want = pinned
	}
	if err != nil || i.Labels[pinnedLabel] == want {
		return err == nil, err
	}
	i.Labels = map[string]string{pinnedLabel: want} // an empty value removes the label
	if _, err := c.Client.ImageService().Update(ctx, i, "labels."+pinnedLabel); err != nil {
		return true, fmt.Errorf("pin %s: %w", name, err)
	}
	return true, nil
}
