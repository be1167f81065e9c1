// Package shims lets pods share containerd's shims, and ends a shim that hangs.
//
// A shim is the parent of containers, and passes on their output. One for each pod takes 4.5 MiB, which on a full machine is more than
// Kubernetes does. But a shim's death ends all its containers. So a machine has a few, and the replicas of a workload are in different ones.
package shims

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"sync"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	// Annotation names the group of a sandbox. containerd-shim-runc-v2 starts one shim for each group, which ends with its last container.
	Annotation = "io.containerd.runc.v2.group"
	// groups is how many shims a machine has, if it has that many pods.
	groups = 4
)

// Sandboxes is the part of the CRI that lists pods.
type Sandboxes interface {
	ListPodSandbox(context.Context, *runtimeapi.ListPodSandboxRequest) (*runtimeapi.ListPodSandboxResponse, error)
}

// member is a pod in a group.
type member struct {
	group    string
	workload string
}

// Placer chooses the group of each new pod. It is safe for concurrent use.
type Placer struct {
	// Hangs reports whether a group's shim does not answer.
	Hangs func(group string) bool

	mu       sync.Mutex
	starting []*member // the CRI does not list them yet
}

// Run puts the group into config, in place of any that the pod asks for, and calls start.
func (p *Placer) Run(ctx context.Context, cri Sandboxes, config *runtimeapi.PodSandboxConfig, start func() error) error {
	shimEnded, err := p.attempt(ctx, cri, config, start)
	if shimEnded { // the kubelet would try again only after ten seconds
		_, err = p.attempt(ctx, cri, config, start)
	}
	return err
}

// attempt starts a pod in one group. shimEnded says that it failed, and that the shim may have ended with its last pod while this one joined.
func (p *Placer) attempt(ctx context.Context, cri Sandboxes, config *runtimeapi.PodSandboxConfig, start func() error) (shimEnded bool, err error) {
	m, joined, err := p.enter(ctx, cri, workloadOf(config.GetMetadata()))
	if err != nil {
		return false, err
	}
	defer p.leave(m)
	if config.Annotations == nil {
		config.Annotations = map[string]string{}
	}
	config.Annotations[Annotation] = m.group
	if err := start(); err != nil {
		return joined && deserted(ctx, cri, m.group), err
	}
	return false, nil
}

// enter chooses a group for a pod of a workload. joined says that the group had members.
func (p *Placer) enter(ctx context.Context, cri Sandboxes, workload string) (m *member, joined bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	members, err := running(ctx, cri)
	if err != nil {
		return nil, false, err
	}
	for _, other := range p.starting {
		members = append(members, *other)
	}
	members = slices.DeleteFunc(members, func(m member) bool { return p.Hangs(m.group) })
	group, joined := choose(members, workload)
	if !joined {
		group = rand.Text() // a name is never used again: its shim may still be ending, or hang
	}
	m = &member{group, workload}
	p.starting = append(p.starting, m)
	return m, joined, nil
}

func (p *Placer) leave(m *member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.starting = slices.DeleteFunc(p.starting, func(other *member) bool { return other == m })
}

// choose returns the group with the fewest pods of the workload, and then the fewest pods. It returns false if there is room for a new group.
func choose(members []member, workload string) (string, bool) {
	pods, replicas := map[string]int{}, map[string]int{}
	for _, m := range members {
		pods[m.group]++
		if m.workload == workload {
			replicas[m.group]++
		}
	}
	if len(pods) < groups {
		return "", false
	}
	return slices.MinFunc(slices.Sorted(maps.Keys(pods)), func(a, b string) int {
		return cmp.Or(cmp.Compare(replicas[a], replicas[b]), cmp.Compare(pods[a], pods[b]))
	}), true
}

// running returns the pods that run in a group.
func running(ctx context.Context, cri Sandboxes) (members []member, err error) {
	ready := &runtimeapi.PodSandboxFilter{State: &runtimeapi.PodSandboxStateValue{State: runtimeapi.PodSandboxState_SANDBOX_READY}}
	list, err := cri.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{Filter: ready})
	for _, sandbox := range list.GetItems() {
		if group, ok := sandbox.Annotations[Annotation]; ok {
			members = append(members, member{group, workloadOf(sandbox.Metadata)})
		}
	}
	return members, err
}

// deserted reports whether it is certain that no pod runs in a group.
func deserted(ctx context.Context, cri Sandboxes, group string) bool {
	members, err := running(ctx, cri)
	return err == nil && !slices.ContainsFunc(members, func(m member) bool { return m.group == group })
}

// workloadOf returns what the replicas of a workload have in common. The CRI knows no owners, but Kubernetes' controllers give their
// pods names that differ only after the last hyphen.
func workloadOf(pod *runtimeapi.PodSandboxMetadata) string {
	name := pod.GetName()
	return pod.GetNamespace() + "/" + name[:strings.LastIndex(name, "-")+1]
}
