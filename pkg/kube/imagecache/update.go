package imagecache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/credentialprovider"
	"k8s.io/kubernetes/pkg/credentialprovider/secrets"

	"github.com/cairn-os/cairn/pkg/config"
)

var errNoRoom = errors.New("its disk has too little room")

// update brings an image up to date. The registry says what the name means. Without its word, the latest offer of a server counts, and
// update returns the registry's error all the same. The parts come from a server if one has them, so that the uplink carries them once.
func (c *Cache) update(ctx context.Context, client kubernetes.Interface, u *use, platforms []string) error {
	if _, imported := c.Store.imported(ctx, u.name); imported && !u.always {
		return nil
	}
	servers, err := c.Servers()
	if err != nil {
		return fmt.Errorf("servers: %w", err)
	}
	name := u.name.String()
	var sources []source
	for _, platform := range platforms {
		found, pending := servers.ask(ctx, query{image: name, platform: platform})
		if pending {
			return errPending
		}
		sources = append(sources, found...)
	}
	o, registry, unresolved := c.resolve(ctx, client, u)
	if unresolved != nil {
		if len(sources) == 0 {
			return unresolved
		}
		o = slices.MinFunc(sources, latestFirst).offer
	}
	fetchers := map[string]remotes.Fetcher{}
	for _, platform := range platforms {
		if i := slices.IndexFunc(sources, func(s source) bool { return s.query.platform == platform && s.Digest == o.Digest }); i >= 0 {
			fetchers[platform] = sources[i]
		} else if unresolved == nil {
			fetchers[platform] = registry
		}
	}
	return errors.Join(unresolved, c.download(ctx, name, o, fetchers))
}

// resolve asks the registry what the image's name means: without a pod's login, and if that fails with those of each namespace.
func (c *Cache) resolve(ctx context.Context, client kubernetes.Interface, u *use) (o offer, registry remotes.Fetcher, err error) {
	registries := c.Registries()
	if !registries.answer(ctx, u.name, patience) {
		return o, nil, errors.New("the registry does not answer")
	}
	name := u.name.String()
	// accepted reports whether the login gets the image. The first one that does says what the name means.
	accepted := func(login config.RegistryAuth) bool {
		resolver := registries.resolver(ctx, login)
		var target ocispec.Descriptor
		if _, target, err = resolver.Resolve(ctx, name); err == nil && registry == nil {
			o = offerOf(target, time.Now())
			registry, err = resolver.Fetcher(ctx, name)
		}
		return err == nil && target.Digest.String() == o.Digest
	}
	if accepted(config.RegistryAuth{}) {
		o.Public = true
		return o, registry, nil
	}
	permitted := sets.New[string]()
	for _, namespace := range slices.Sorted(maps.Keys(u.secrets)) {
		if slices.ContainsFunc(loginsOf(ctx, client, namespace, u), accepted) {
			permitted.Insert(namespace)
		}
	}
	if permitted.Len() == 0 {
		return o, nil, err
	}
	if old, ok := c.Store.cached(ctx, name); ok && old.Digest == o.Digest { // a namespace may be between two pods
		permitted.Insert(old.Namespaces...)
	}
	o.Namespaces = sets.List(permitted)
	return o, registry, nil
}

// loginsOf returns the logins for an image that the kubelet would find in the imagePullSecrets of a namespace's pods.
func loginsOf(ctx context.Context, client kubernetes.Interface, namespace string, u *use) (all []config.RegistryAuth) {
	for _, name := range sets.List(u.secrets[namespace]) {
		secret, err := client.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			continue // as the kubelet does
		}
		keyring, err := secrets.MakeDockerKeyring([]corev1.Secret{*secret}, &credentialprovider.BasicDockerKeyring{})
		if err != nil {
			continue
		}
		found, _ := keyring.Lookup(u.name.Name())
		for _, a := range found {
			all = append(all, config.RegistryAuth{Username: a.Username, Password: a.Password, Auth: a.Auth, IdentityToken: a.IdentityToken})
		}
	}
	return all
}

// download gets an image for each platform that it has, and then gives it the name. Until then the name means the image before.
func (c *Cache) download(ctx context.Context, name string, o offer, fetchers map[string]remotes.Fetcher) error {
	ctx = inCache(ctx)
	if old, _ := c.Store.cached(ctx, name); old.Digest == o.Digest {
		maps.DeleteFunc(fetchers, func(platform string, _ remotes.Fetcher) bool {
			_, err := c.Store.complete(ctx, o.target(), platform)
			return err == nil
		})
		if len(fetchers) == 0 {
			return c.Store.put(ctx, name, o)
		}
	}
	// The lease outlasts a failure, so that the next attempt has less to do.
	lease := leases.Lease{ID: digest.FromString(name).Encoded()}
	if _, err := c.Store.Leases.Create(ctx, leases.WithID(lease.ID), leases.WithExpiration(keepUnused)); err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("lease: %w", err)
	}
	leased := leases.WithLease(ctx, lease.ID)
	var absent []error
	for _, platform := range slices.Sorted(maps.Keys(fetchers)) {
		if err := c.fetch(leased, o.target(), platform, fetchers[platform]); errdefs.IsNotFound(err) {
			absent = append(absent, fmt.Errorf("%s: %w", platform, err))
		} else if err != nil {
			return err
		}
	}
	if old, _ := c.Store.cached(ctx, name); len(absent) == len(fetchers) && old.Digest != o.Digest {
		return errors.Join(append(absent, errors.New("it is for none of the nodes' platforms"))...)
	}
	if err := c.Store.put(ctx, name, o); err != nil {
		return err
	}
	c.Log.Info("image cached", "image", name, "digest", o.Digest)
	return c.Store.Leases.Delete(ctx, lease)
}

// fetch gets the manifests of an image for one platform, and then the rest if all of that fits.
func (c *Cache) fetch(ctx context.Context, target ocispec.Descriptor, platform string, from remotes.Fetcher) error {
	store := c.Store.Content
	get := remotes.FetchHandler(store, from)
	children := images.SetChildrenLabels(store, images.ChildrenHandler(store)) // by which containerd knows what it must keep
	all, err := parts(ctx, target, platform, func(ctx context.Context, part ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if !isManifest(part) {
			return nil, nil
		}
		if part.Size > c.room() {
			return nil, errNoRoom
		}
		return images.Handlers(get, children)(ctx, part)
	})
	if err != nil {
		return err
	}
	room := c.room()
	for _, part := range all {
		if _, err := store.Info(ctx, part.Digest); err == nil {
			continue
		}
		if part.Size > room {
			return errNoRoom
		}
		room -= part.Size
	}
	for _, part := range all {
		if _, err := get(ctx, part); err != nil {
			return err
		}
	}
	return nil
}
