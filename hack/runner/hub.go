package runner

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// HubConfig makes a machine a hub, at https://ADDRESS.
const HubConfig = "cairn: {hub: {port: 443}}"

// AccessHub waits until a hub answers, and returns its administrator's client. Like Access, it writes a kubeconfig into dir.
func AccessHub(ctx context.Context, m Machine, built *image.Output, dir string) (hub client.Client, err error) {
	if _, err := Access(ctx, m, built, dir); err != nil {
		return hub, err
	}
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(dir, "kubeconfig"))
	if err != nil {
		return hub, err
	}
	config.Proxy = http.ProxyURL(nil)
	if hub.API.Server, err = url.Parse(config.Host); err != nil {
		return hub, err
	}
	if hub.API.HTTP, err = rest.HTTPClientFor(config); err != nil {
		return hub, err
	}
	if retry.Poll(ctx, time.Second, func(ctx context.Context) bool { _, err = hub.Applicants(ctx); return err == nil }) != nil {
		return hub, fmt.Errorf("the hub does not answer: %w", err)
	}
	return hub, nil
}
