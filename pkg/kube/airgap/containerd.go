package airgap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// Namespace is the one of Kubernetes' images in containerd.
	Namespace = "k8s.io"
	// Filter selects the images of archives in a list.
	Filter = `labels."` + pinnedLabel + `"==` + pinned
	// lease holds what an import writes until its images have names. It has a fixed ID, so that the next start finds it.
	lease = "cairn-import"
	// The labels by which containerd's CRI plugin knows its images.
	managedLabel, managed = "io.cri-containerd.image", "managed"
	pinnedLabel, pinned   = "io.cri-containerd.pinned", "pinned"
)

// Managed returns the labels of an image that Kubernetes may use.
func Managed() map[string]string { return map[string]string{managedLabel: managed} }

// Containerd is the image store of a containerd.
type Containerd struct{ Client *client.Client }

var _ Store = Containerd{}

// Import takes archives of Docker's and OCI's layout, plain or compressed with gzip or zstd, and unpacks the images for
// this machine's architecture. Only one import may run at a time.
func (c Containerd) Import(ctx context.Context, r io.Reader) (names []string, err error) {
	ctx = namespaces.WithNamespace(ctx, Namespace)
	if _, err := c.Client.LeasesService().Create(ctx, leases.WithID(lease)); err != nil && !errdefs.IsAlreadyExists(err) {
		return nil, fmt.Errorf("lease: %w", err)
	}
	defer func() { err = errors.Join(err, c.Clean(context.WithoutCancel(ctx))) }()
	ctx = leases.WithLease(ctx, lease)
	plain, err := compression.DecompressStream(r)
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	defer plain.Close()
	index, err := archive.ImportIndex(ctx, c.Client.ContentStore(), plain)
	if err != nil {
		return nil, err
	}
	targets, err := images.Children(ctx, c.Client.ContentStore(), index)
	if err != nil {
		return nil, err
	}
	var failed []error
	for _, target := range targets {
		name := nameOf(target)
		if name == "" || target.Platform != nil && !platforms.Default().Match(*target.Platform) {
			continue
		}
		if err := c.add(ctx, images.Image{Name: name, Target: target, Labels: Managed()}); err != nil {
			failed = append(failed, fmt.Errorf("image %s: %w", name, err))
			continue
		}
		names = append(names, name)
	}
	return names, errors.Join(failed...)
}

// nameOf returns the name under which the CRI looks for an entry of an archive's index, or "" if the entry has none. Other programs than
// containerd write names as people type them, or only a tag.
func nameOf(target oci.Descriptor) string {
	text := target.Annotations[images.AnnotationImageName]
	if other := target.Annotations[oci.AnnotationRefName]; text == "" && strings.ContainsAny(other, ":/") {
		text = other
	}
	name, err := reference.ParseDockerRef(text)
	if err != nil {
		return ""
	}
	return name.String()
}

// add unpacks an image whose blobs are imported, and only then gives it its name. So a failure leaves the name with the image before.
func (c Containerd) add(ctx context.Context, image images.Image) error {
	store := c.Client.ContentStore()
	if _, err := images.Manifest(ctx, store, image.Target, platforms.Default()); errdefs.IsNotFound(err) {
		return errPlatformOfOne
	}
	// The index names all platforms that the registry has, and the archive mostly has the blobs of one.
	present := func(ctx context.Context, part oci.Descriptor) ([]oci.Descriptor, error) {
		children, err := images.Children(ctx, store, part)
		if errdefs.IsNotFound(err) {
			return nil, images.ErrSkipDesc
		}
		return children, err
	}
	// By these labels the garbage collector keeps the blobs.
	if err := images.Walk(ctx, images.SetChildrenLabels(store, present), image.Target); err != nil {
		return err
	}
	if err := client.NewImage(c.Client, image).Unpack(ctx, ""); err != nil {
		return fmt.Errorf("unpack: %w", err)
	}
	_, err := c.Client.ImageService().Update(ctx, image, "target", "labels")
	if errdefs.IsNotFound(err) {
		_, err = c.Client.ImageService().Create(ctx, image)
	}
	return err
}

// NameByDigest adds the name under which the CRI looks for REPOSITORY@DIGEST and for REPOSITORY:TAG@DIGEST.
func (c Containerd) NameByDigest(ctx context.Context, name string) (string, error) {
	ctx = namespaces.WithNamespace(ctx, Namespace)
	image, err := c.Client.ImageService().Get(ctx, name)
	if err != nil {
		return "", err
	}
	parsed, err := reference.ParseDockerRef(name)
	if err != nil { // earlier releases took any name
		return name, nil
	}
	alias := images.Image{Name: parsed.Name() + "@" + image.Target.Digest.String(), Target: image.Target, Labels: Managed()}
	if _, err := c.Client.ImageService().Create(ctx, alias); err != nil && !errdefs.IsAlreadyExists(err) {
		return "", fmt.Errorf("name %s: %w", alias.Name, err)
	}
	return alias.Name, nil
}

// Clean removes what an import has written and no image holds, also after a power cut. No import may be running.
func (c Containerd) Clean(ctx context.Context) error {
	ctx = namespaces.WithNamespace(ctx, Namespace)
	store := c.Client.ContentStore()
	ingests, err := store.ListStatuses(ctx)
	for _, ingest := range ingests {
		if strings.HasPrefix(ingest.Ref, "tar-") { // those of pulls have other names, and are resumed
			err = errors.Join(err, store.Abort(ctx, ingest.Ref))
		}
	}
	// This waits for the garbage collector, so that the next import finds the room.
	if failed := c.Client.LeasesService().Delete(ctx, leases.Lease{ID: lease}, leases.SynchronousDelete); !errdefs.IsNotFound(failed) {
		err = errors.Join(err, failed)
	}
	if err != nil {
		return fmt.Errorf("remove the leftovers of an import: %w", err)
	}
	return nil
}

// Unpacked asks the default snapshotter. A layer that it does not answer for counts as missing.
func (c Containerd) Unpacked(ctx context.Context, chain digest.Digest) bool {
	_, err := c.Client.SnapshotService(defaults.DefaultSnapshotter).Stat(namespaces.WithNamespace(ctx, Namespace), chain.String())
	return err == nil
}

// Pin sets or removes the label by which the kubelet knows images that it must not remove.
func (c Containerd) Pin(ctx context.Context, name string, keep bool) (bool, error) {
	ctx = namespaces.WithNamespace(ctx, Namespace)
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
