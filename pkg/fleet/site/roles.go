package site

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	rbacGroup = "rbac.authorization.k8s.io"
	// rolesAge is how long the roles count as present. A restore may remove them.
	rolesAge = time.Minute
	// rolesLimit bounds the check of the roles, and rolesDelay the wait until RBAC applies a new one.
	rolesLimit, rolesDelay = 20 * time.Second, 5 * time.Second
)

// groupOf returns the only group of a hub's user at a site.
func groupOf(level remote.Level) string { return "cairn:from-hub-" + string(level) }

// grant binds a ClusterRole to the group of a level.
type grant struct {
	binding, role string
	resource      string   // of the core group
	verbs         []string // all of an own role, and a sample of one of Kubernetes
	own           bool
}

func grantsOf(level remote.Level) []grant {
	group := groupOf(level)
	if level == remote.Admin {
		return []grant{{binding: group, role: "cluster-admin", resource: "secrets", verbs: []string{"create"}}}
	}
	all := []grant{
		{binding: group, role: "view", resource: "pods", verbs: []string{"list"}},
		{binding: group + "-nodes", role: "cairn:view-nodes", resource: "nodes", verbs: []string{"get", "list", "watch"}, own: true},
	}
	if level == remote.Operate {
		all = append(all, grant{binding: group + "-pods", role: "cairn:delete-pods", resource: "pods", verbs: []string{"delete"}, own: true})
	}
	return all
}

// roles creates the roles and bindings of a level when it is first used. So no other cluster has them, and a change of cairn.fleet needs
// no restart of the control plane.
type roles struct {
	admin kubeclient.Access

	mu   sync.Mutex // held during a check
	seen map[remote.Level]time.Time
}

// ensure returns an error for the hub's user if something is missing and cannot be created.
func (r *roles) ensure(ctx context.Context, level remote.Level) error {
	ctx, cancel := context.WithTimeout(ctx, rolesLimit) // before the lock, so that those who wait do not add up
	defer cancel()
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.seen[level]) < rolesAge {
		return nil
	}
	api, err := r.admin()
	if err != nil {
		return errNoAPI
	}
	for _, g := range grantsOf(level) {
		if err := g.ensure(ctx, api, groupOf(level)); errors.As(err, new(*kubeclient.UnreachableError)) {
			return errNoAPI
		} else if err != nil {
			return fmt.Errorf("the site cannot create its ClusterRoleBinding %s: %s", g.binding, problem.Printable(err.Error()))
		}
	}
	if r.seen == nil {
		r.seen = map[remote.Level]time.Time{}
	}
	r.seen[level] = time.Now()
	return nil
}

type object = map[string]any

func (g grant) ensure(ctx context.Context, api kubeclient.Client, group string) (err error) {
	var newRole bool
	if g.own {
		rule := object{"apiGroups": []string{""}, "resources": []string{g.resource}, "verbs": g.verbs}
		if newRole, err = create(ctx, api, "clusterroles", g.role, object{"rules": []object{rule}}); err != nil {
			return err
		}
	}
	newBinding, err := create(ctx, api, "clusterrolebindings", g.binding, object{
		"roleRef":  object{"apiGroup": rbacGroup, "kind": "ClusterRole", "name": g.role},
		"subjects": []object{{"apiGroup": rbacGroup, "kind": "Group", "name": group}},
	})
	if err == nil && (newRole || newBinding) {
		g.await(ctx, api, group)
	}
	return err
}

// await waits until RBAC has learnt of g. If that takes too long, the user gets RBAC's refusal.
func (g grant) await(ctx context.Context, api kubeclient.Client, group string) {
	ctx, cancel := context.WithTimeout(ctx, rolesDelay)
	defer cancel()
	review := kubeclient.Request{Method: http.MethodPost, Path: "/apis/authorization.k8s.io/v1/subjectaccessreviews", Body: object{
		"spec": object{"groups": []string{group}, "resourceAttributes": object{"resource": g.resource, "verb": g.verbs[0]}},
	}}
	_ = retry.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) bool {
		var answer struct{ Status struct{ Allowed bool } }
		return api.Do(ctx, review, &answer) == nil && answer.Status.Allowed
	})
}

// create creates an object of RBAC unless it exists. It reads first, because a full store also refuses to create what exists.
func create(ctx context.Context, api kubeclient.Client, resource, name string, o object) (missed bool, err error) {
	path := "/apis/" + rbacGroup + "/v1/" + resource
	if err := api.Do(ctx, kubeclient.Request{Path: path + "/" + name}, nil); kubeclient.Code(err) != http.StatusNotFound {
		return false, err
	}
	o["metadata"] = object{"name": name}
	if err := api.Do(ctx, kubeclient.Request{Method: http.MethodPost, Path: path, Body: o}, nil); kubeclient.Code(err) != http.StatusConflict {
		return true, err
	}
	return true, nil // another server was quicker
}
