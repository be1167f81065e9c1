package imagecache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/kube/airgap"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// A registry that was silent within the last silentFor gets only shortPatience. The kubelet pulls a pod's images one after the other.
const silentFor, shortPatience = time.Minute, 3 * time.Second

// Fallback gets a node the images whose registries do not answer. It may be used concurrently.
type Fallback struct {
	Containerd string // its socket
	Registries Registries
	Servers    func() (Servers, error)
	Log        *slog.Logger

	silent sync.Map // by registry: when it last did not answer
}

// Pull returns the ID of the requested image if its registry is silent, and the node's own archives or a server have it. cri then knows
// the image. Otherwise Pull returns "", and the caller asks the registry.
func (f *Fallback) Pull(ctx context.Context, cri runtimeapi.ImageServiceServer, r *runtimeapi.PullImageRequest) string {
	name, err := reference.ParseDockerRef(r.GetImage().GetImage())
	if err != nil || f.registryAnswers(ctx, name) {
		return ""
	}
	pod := r.GetSandboxConfig().GetMetadata()
	id, err := f.pull(inKubernetes(ctx), name, query{image: name.String(), platform: platforms.DefaultString(), namespace: pod.GetNamespace(), pod: pod.GetName()})
	if err == nil {
		err = awaitImage(ctx, cri, name.String(), id)
	}
	if err != nil {
		f.Log.Info("the registry does not answer, and no copy of the image was found", "image", name, "error", err)
		return ""
	}
	f.Log.Info("the registry does not answer; a copy of the image is used", "image", name, "id", id)
	return id
}

func (f *Fallback) registryAnswers(ctx context.Context, name reference.Named) bool {
	limit := patience
	if last, ok := f.silent.Load(reference.Domain(name)); ok && time.Since(last.(time.Time)) < silentFor {
		limit = shortPatience
	}
	if f.Registries.answer(ctx, name, limit) {
		f.silent.Delete(reference.Domain(name))
		return true
	}
	if limit == patience { // so that a slow registry gets its time again
		f.silent.Store(reference.Domain(name), time.Now())
	}
	return false
}

// pull gets the image, and gives it the names that a pull by the CRI would.
func (f *Fallback) pull(ctx context.Context, name reference.Named, q query) (id string, err error) {
	c, err := client.New(f.Containerd)
	if err != nil {
		return "", err
	}
	defer c.Close()
	store := StoreOf(c)
	o, imported := store.imported(ctx, name)
	if !imported {
		if o, err = f.fromServers(ctx, c, q); err != nil {
			return "", err
		}
	}
	config, err := images.Config(ctx, store.Content, o.target(), platforms.Default())
	if err != nil {
		return "", err
	}
	for _, alias := range []string{config.Digest.String(), name.Name() + "@" + o.Digest} {
		if _, err := store.Images.Get(ctx, alias); err == nil {
			continue // with its labels
		}
		if err := store.save(ctx, images.Image{Name: alias, Target: o.target(), Labels: airgap.Managed()}); err != nil {
			return "", err
		}
	}
	return config.Digest.String(), nil
}

func (f *Fallback) fromServers(ctx context.Context, c *client.Client, q query) (offer, error) {
	servers, err := f.Servers()
	if err != nil {
		return offer{}, fmt.Errorf("servers: %w", err)
	}
	sources, _ := servers.ask(ctx, q)
	err = errors.New("no server offers it for this pod")
	for _, s := range sources {
		if _, err = c.Pull(ctx, q.image, client.WithResolver(s), client.WithPullUnpack, client.WithPullLabels(airgap.Managed()),
			client.WithChildLabelMap(images.ChildGCLabelsFilterLayers), client.WithMaxConcurrentDownloads(3)); err == nil {
			return s.offer, nil
		}
	}
	return offer{}, err
}

// awaitImage waits until the CRI has learned of an image, which it does by containerd's events.
func awaitImage(ctx context.Context, cri runtimeapi.ImageServiceServer, name, id string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return retry.Poll(ctx, 50*time.Millisecond, func(ctx context.Context) bool {
		status, _ := cri.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: name}})
		return status.GetImage().GetId() == id
	})
}
