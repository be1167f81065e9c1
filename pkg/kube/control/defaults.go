package control

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/kubernetes"
	flowcontrolrest "k8s.io/kubernetes/pkg/registry/flowcontrol/rest"
	rbacrest "k8s.io/kubernetes/pkg/registry/rbac/rest"
	schedulingrest "k8s.io/kubernetes/pkg/registry/scheduling/rest"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// writingHooks are upstream's post-start hooks that write, with what they keep. Upstream is not ready until they end, and ends the
// process if one fails.
var writingHooks = map[string]string{
	rbacrest.PostStartHookName:                 "Kubernetes' default roles",
	schedulingrest.PostStartHookName:           "Kubernetes' PriorityClasses",
	flowcontrolrest.PostStartHookName:          "Kubernetes' FlowSchemas",
	"start-kubernetes-service-cidr-controller": "ServiceCIDR kubernetes",
	"start-service-ip-repair-controllers":      "allocations of cluster IPs and node ports",
}

// relaxHooks makes the writingHooks delay only the first start of a cluster. Later they run beside the start, and restore what was
// deleted or what a new version adds. One that fails is a problem, and runs again.
func (p *plane) relaxHooks(server *genericapiserver.GenericAPIServer) error {
	client, err := kubernetes.NewForConfig(server.LoopbackClientConfig)
	if err != nil {
		return err
	}
	var once sync.Once
	isNew := func(ctx context.Context) bool {
		once.Do(func() { p.isNew.Store(!wasReadyBefore(ctx, client)) })
		return p.isNew.Load()
	}
	hooks := server.PostStartHooks()
	for name, object := range writingHooks {
		entry, enabled := hooks[name]
		if !enabled {
			continue
		}
		// Upstream can disable a hook, but offers no way to get those of Services.
		field := reflect.ValueOf(&entry).Elem().FieldByName("hook")
		if !field.IsValid() || field.Type() != reflect.TypeFor[genericapiserver.PostStartHookFunc]() {
			return fmt.Errorf("hook %s: this Kubernetes keeps it in another way", name)
		}
		hook := (*genericapiserver.PostStartHookFunc)(field.Addr().UnsafePointer())
		*hook = onlyFirstWaits(isNew, persistent(*hook, object, p.log, p.options.Problems))
		hooks[name] = entry
	}
	return nil
}

// onlyFirstWaits returns a hook that waits for run only in a new cluster.
func onlyFirstWaits(isNew func(context.Context) bool, run func(genericapiserver.PostStartHookContext)) genericapiserver.PostStartHookFunc {
	return func(c genericapiserver.PostStartHookContext) error {
		if isNew(c) {
			run(c)
		} else {
			go run(c)
		}
		return nil
	}
}

// persistent returns a function that repeats hook until it succeeds, or the server stops.
func persistent(hook genericapiserver.PostStartHookFunc, object string, log *slog.Logger, board *problem.Board) func(genericapiserver.PostStartHookContext) {
	return func(server genericapiserver.PostStartHookContext) {
		defer board.Set(object)
		var stop context.CancelFunc // ends what a failed attempt has started
		_ = retry.Until(server, time.Second, time.Minute, func() error {
			attempt := server
			attempt.Context, stop = context.WithCancel(server.Context)
			return hook(attempt)
		}, func(err error, pause time.Duration) {
			stop()
			log.Error("default objects not checked", "objects", object, "error", err, "pause", pause)
			board.Set(object, failure(problem.SetupIncomplete, object, "not brought up to date", err))
		})
	}
}

// wasReadyBefore looks for an object that bootstrap creates after the API server is ready. It asks until it has an answer.
func wasReadyBefore(ctx context.Context, client kubernetes.Interface) (was bool) {
	_ = retry.Poll(ctx, poll, func(ctx context.Context) bool { // it fails only when the server stops
		_, err := client.RbacV1().ClusterRoleBindings().Get(ctx, joiningGroup, metav1.GetOptions{})
		was = err == nil
		return was || apierrors.IsNotFound(err)
	})
	return was
}
