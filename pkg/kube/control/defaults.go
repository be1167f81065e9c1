package control

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/kubernetes"
	rbacrest "k8s.io/kubernetes/pkg/registry/rbac/rest"
	schedulingrest "k8s.io/kubernetes/pkg/registry/scheduling/rest"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// addDefaultsHooks adds upstream's hooks that create the default roles and priority classes. Each sleeps for a second before it begins,
// and upstream is not ready until they end. Here they delay only the first start of a cluster. Later they run beside the start, and
// restore what was deleted or what a new version adds. While one of them fails, the status says so.
func addDefaultsHooks(server *genericapiserver.GenericAPIServer, log *slog.Logger, status *warnings) error {
	client, err := kubernetes.NewForConfig(server.LoopbackClientConfig)
	if err != nil {
		return err
	}
	for _, provider := range []genericapiserver.PostStartHookProvider{rbacrest.RESTStorageProvider{}, schedulingrest.RESTStorageProvider{}} {
		name, hook, err := provider.PostStartHook()
		if err != nil {
			return fmt.Errorf("hook %s: %w", name, err)
		}
		if err := server.AddPostStartHook(name, onlyFirstWaits(client, log.With("hook", name), status.about(name), hook)); err != nil {
			return err
		}
	}
	return nil
}

// onlyFirstWaits returns a hook that waits for hook only if no API server of this cluster has been ready before.
func onlyFirstWaits(client kubernetes.Interface, log *slog.Logger, warn func(string), hook genericapiserver.PostStartHookFunc) genericapiserver.PostStartHookFunc {
	return func(c genericapiserver.PostStartHookContext) error {
		if !wasReadyBefore(c, client) {
			return hook(c)
		}
		go func() {
			_ = retry.Until(c, time.Second, time.Minute, func() error { return hook(c) }, func(err error, pause time.Duration) {
				log.Error("default objects not checked", "error", err, "pause", pause)
				warn(fmt.Sprintf("default objects not checked: %v", err))
			}) // it fails only when the server stops
			warn("")
		}()
		return nil
	}
}

// wasReadyBefore looks for an object that bootstrap creates after the API server is ready. An error counts as no.
func wasReadyBefore(ctx context.Context, client kubernetes.Interface) bool {
	_, err := client.RbacV1().ClusterRoleBindings().Get(ctx, joiningGroup, metav1.GetOptions{})
	return err == nil
}
