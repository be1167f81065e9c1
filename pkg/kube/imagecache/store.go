package imagecache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cairn-os/cairn/pkg/kube/airgap"
)

// cacheNamespace is the cache's namespace in containerd. The kubelet does not see it.
const cacheNamespace = "cairn-cache"

// The labels of an image in the cache hold the rest of its offer.
const (
	resolvedLabel  = "resolved"
	publicLabel    = "public"
	namespaceLabel = "namespace/"
)

// mostParts and largestManifest bound what a registry can make a server read.
const mostParts, largestManifest = 1000, 4 << 20

// Store is the part of containerd that holds images.
type Store struct {
	Content content.Store
	Images  images.Store
	Leases  leases.Manager
}

// StoreOf returns the Store of a containerd.
func StoreOf(c *client.Client) Store {
	return Store{Content: c.ContentStore(), Images: c.ImageService(), Leases: c.LeasesService()}
}

func inCache(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, cacheNamespace)
}

func inKubernetes(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, airgap.Namespace)
}

// cached returns the offer of an image in the cache.
func (s Store) cached(ctx context.Context, name string) (offer, bool) {
	image, err := s.Images.Get(inCache(ctx), name)
	if err != nil {
		return offer{}, false
	}
	resolved, _ := time.Parse(time.RFC3339Nano, image.Labels[resolvedLabel]) // else every other offer is later
	o := offerOf(image.Target, resolved)
	o.Public = image.Labels[publicLabel] != ""
	for _, label := range slices.Sorted(maps.Keys(image.Labels)) {
		if namespace, ok := strings.CutPrefix(label, namespaceLabel); ok {
			o.Namespaces = append(o.Namespaces, namespace)
		}
	}
	return o, true
}

// put names an image whose parts the cache has. It writes nothing if nothing changes.
func (s Store) put(ctx context.Context, name string, o offer) error {
	ctx = inCache(ctx)
	image := images.Image{Name: name, Target: o.target(), Labels: map[string]string{resolvedLabel: o.Resolved.Format(time.RFC3339Nano)}}
	if o.Public {
		image.Labels[publicLabel] = "true"
	}
	for _, namespace := range o.Namespaces {
		image.Labels[namespaceLabel+namespace] = "true"
	}
	return s.save(ctx, image)
}

// save creates or replaces an image in the namespace of ctx.
func (s Store) save(ctx context.Context, image images.Image) error {
	switch old, err := s.Images.Get(ctx, image.Name); {
	case errdefs.IsNotFound(err):
		_, err = s.Images.Create(ctx, image)
		return err
	case err != nil, old.Target.Digest == image.Target.Digest && maps.Equal(old.Labels, image.Labels):
		return err
	}
	_, err := s.Images.Update(ctx, image)
	return err
}

// imported returns the offer of an image that this machine has from an archive. As for the kubelet, such an image needs no login.
func (s Store) imported(ctx context.Context, name reference.Named) (offer, bool) {
	all, _ := s.Images.List(inKubernetes(ctx), airgap.Filter) // none while containerd is away
	for _, image := range all {
		other, err := reference.ParseDockerRef(image.Name)
		if err != nil || other.Name() != name.Name() {
			continue
		}
		if version := versionOf(name); version == versionOf(other) || version == image.Target.Digest.String() {
			o := offerOf(image.Target, image.UpdatedAt)
			o.Public = true
			return o, true
		}
	}
	return offer{}, false
}

// parts returns what a machine of the platform pulls of an image. children reads an index or a manifest.
func parts(ctx context.Context, target ocispec.Descriptor, platform string, children images.HandlerFunc) (all []ocispec.Descriptor, err error) {
	p, err := platforms.Parse(platform)
	if err != nil {
		return nil, err
	}
	note := images.HandlerFunc(func(_ context.Context, part ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		all = append(all, part)
		if len(all) > mostParts || part.Size < 0 || isManifest(part) && part.Size > largestManifest {
			return nil, errors.New("its manifests are too large")
		}
		return nil, part.Digest.Validate()
	})
	only := platforms.Only(p)
	err = images.Walk(ctx, images.Handlers(note, images.LimitManifests(images.FilterPlatforms(children, only), only, 1)), target)
	return all, err
}

func isManifest(part ocispec.Descriptor) bool {
	return images.IsManifestType(part.MediaType) || images.IsIndexType(part.MediaType)
}

// complete returns the parts of an image in the namespace of ctx, or an error if one is missing.
func (s Store) complete(ctx context.Context, target ocispec.Descriptor, platform string) ([]ocispec.Descriptor, error) {
	all, err := parts(ctx, target, platform, images.ChildrenHandler(s.Content))
	if err != nil {
		return nil, err
	}
	for _, part := range all {
		if _, err := s.Content.Info(ctx, part.Digest); err != nil {
			return nil, fmt.Errorf("part %s: %w", part.Digest, err)
		}
	}
	return all, nil
}
