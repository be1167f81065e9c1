package ownnode

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

const (
	// drainPause is Client.Pause where that is not set.
	drainPause = 3 * time.Second
	// patience is for how many pauses a drain bears with an API server that does not answer.
	patience = 10
)

// Drained is what came of a drain.
type Drained struct {
	// Alone says that there is no other machine for the pods, so they were left alone.
	Alone bool
	Moved int // pods that went
	// Left are those that did not go in time, each with the reason if there is one.
	Left []string
}

// String is the outcome in words.
func (d Drained) String() string {
	switch {
	case d.Alone:
		return "no other machine can take the pods: they stay"
	case len(d.Left) > 0:
		return fmt.Sprintf("%d pods moved to other machines, %d are left: %s", d.Moved, len(d.Left), strings.Join(d.Left, "; "))
	}
	return fmt.Sprintf("%d pods moved to other machines", d.Moved)
}

// Drain cordons the node and has its pods evicted, within limit. Budgets are respected: what they forbid is asked for again.
// Left alone are pods of DaemonSets, static pods, pods that have ended, and pods that nobody would make anew elsewhere; all
// of these start again with the machine. Where no other machine takes pods it does nothing, for that would only take them
// down for longer.
//
// An error says that ctx ended, or that the API server does not answer; what was done by then stays.
func (c Client) Drain(ctx context.Context, limit time.Duration) (Drained, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errLimit)
	defer cancel()
	pause := c.Pause
	if pause == 0 {
		pause = drainPause
	}
	d := drain{Client: c, gone: map[string]bool{}, why: map[string]string{}}
	for answered := time.Now(); ; {
		done, err := d.step(ctx)
		if err == nil {
			answered = time.Now()
		}
		switch {
		case done:
			return d.result(), nil
		case ctx.Err() != nil && context.Cause(ctx) == errLimit:
			return d.result(), nil
		case ctx.Err() != nil:
			return d.result(), fmt.Errorf("drain node %s: %w", c.Name, context.Cause(ctx))
		case time.Since(answered) > patience*pause:
			return d.result(), fmt.Errorf("drain node %s: %w", c.Name, err)
		}
		_ = retry.Pause(ctx, pause) // the next look sees whether ctx has ended
	}
}

var errLimit = fmt.Errorf("its time is over")

// drain is one under way.
type drain struct {
	Client
	begun bool // the node is cordoned
	alone bool
	left  []pod
	gone  map[string]bool   // UIDs of pods that were to go: whether they have
	why   map[string]string // they have not, by UID
}

func (d *drain) result() Drained {
	r := Drained{Alone: d.alone}
	for _, gone := range d.gone {
		if gone {
			r.Moved++
		}
	}
	for _, p := range d.left {
		text := p.Metadata.Namespace + "/" + p.Metadata.Name
		if why := d.why[p.Metadata.UID]; why != "" {
			text += " (" + why + ")"
		}
		r.Left = append(r.Left, text)
	}
	return r
}

// step asks once for all that is still to go.
func (d *drain) step(ctx context.Context) (done bool, err error) {
	if !d.begun {
		if d.alone, err = d.isAlone(ctx); err != nil || d.alone {
			return d.alone, err
		}
		if err := d.Cordon(ctx); err != nil {
			return false, err
		}
		d.begun = true
	}
	all, err := d.pods(ctx)
	if err != nil {
		return false, err
	}
	d.left = slices.DeleteFunc(all, pod.stays)
	for uid := range d.gone {
		d.gone[uid] = !slices.ContainsFunc(d.left, func(p pod) bool { return p.Metadata.UID == uid })
	}
	for _, p := range d.left {
		d.gone[p.Metadata.UID] = false
		if p.Metadata.DeletionTimestamp != "" {
			d.why[p.Metadata.UID] = "is ending"
			continue
		}
		err := d.evict(ctx, p)
		if err == nil {
			delete(d.why, p.Metadata.UID)
		} else if ctx.Err() == nil { // a request that the limit cut short leaves the last reason standing
			d.why[p.Metadata.UID] = err.Error()
		}
	}
	return len(d.left) == 0, nil
}

// isAlone says whether there is no other node that takes pods now.
func (d *drain) isAlone(ctx context.Context) (alone bool, err error) {
	alone = true
	err = Nodes(ctx, d.Client, url.Values{"fieldSelector": {"spec.unschedulable=false"}}, func(n node) bool {
		alone = n.Metadata.Name == d.Name || n.Spec.Unschedulable || !n.ready()
		return alone
	})
	return alone && err == nil, err
}

// ServersAway names the other servers of the cluster that are not Ready, restart, or are not sure yet to keep what they run.
func (c Client) ServersAway(ctx context.Context) (away []string, err error) {
	err = Nodes(ctx, c, url.Values{"labelSelector": {"node-role.kubernetes.io/control-plane"}}, func(n node) bool {
		s, err := nodeupgrade.DecodeState(n.Metadata.Annotations[nodeupgrade.StateAnnotation])
		leaving := err == nil && s.Phase.Away() || n.Metadata.Annotations[nodeupgrade.CordonAnnotation] != ""
		if n.Metadata.Name != c.Name && (leaving || !n.ready()) {
			away = append(away, n.Metadata.Name)
		}
		return true
	})
	return away, err
}

// page is how many nodes an answer holds: one may have 20 KB, and a cluster a thousand.
const page = "50"

// Nodes lists those that query selects until yield says false. T has the fields of a Node that the caller needs.
func Nodes[T any](ctx context.Context, c Client, query url.Values, yield func(T) bool) error {
	query.Set("limit", page)
	for {
		var list struct {
			Metadata struct {
				Continue string `json:"continue"`
			} `json:"metadata"`
			Items []T `json:"items"`
		}
		if err := c.ask(ctx, kubeclient.Request{Method: http.MethodGet, Path: "/api/v1/nodes", Query: query}, &list); err != nil {
			return fmt.Errorf("list nodes: %w", err)
		}
		for _, n := range list.Items {
			if !yield(n) {
				return nil
			}
		}
		if list.Metadata.Continue == "" {
			return nil
		}
		query.Set("continue", list.Metadata.Continue)
	}
}

// pod is the part of v1.Pod that matters here.
type pod struct {
	Metadata struct {
		Namespace         string            `json:"namespace"`
		Name              string            `json:"name"`
		UID               string            `json:"uid"`
		DeletionTimestamp string            `json:"deletionTimestamp"`
		Annotations       map[string]string `json:"annotations"`
		OwnerReferences   []struct {
			Kind       string `json:"kind"`
			Controller bool   `json:"controller"`
		} `json:"ownerReferences"`
	} `json:"metadata"`
	Status struct {
		Phase string `json:"phase"`
	} `json:"status"`
}

// stays says whether the pod is left alone.
func (p pod) stays() bool {
	if p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed" || p.Metadata.Annotations["kubernetes.io/config.mirror"] != "" {
		return true
	}
	for _, o := range p.Metadata.OwnerReferences {
		if o.Controller {
			return o.Kind == "DaemonSet" || o.Kind == "Node"
		}
	}
	return true
}

// pods lists those of the node, which is all that a kubelet may list.
func (c Client) pods(ctx context.Context) ([]pod, error) {
	var list struct {
		Items []pod `json:"items"`
	}
	query := url.Values{"fieldSelector": {"spec.nodeName=" + c.Name}}
	if err := c.ask(ctx, kubeclient.Request{Method: http.MethodGet, Path: "/api/v1/pods", Query: query}, &list); err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	return list.Items, nil
}

// evict asks for the end of one pod. A budget that does not allow it now answers 429, and the next look asks again.
func (c Client) evict(ctx context.Context, p pod) error {
	err := c.ask(ctx, kubeclient.Request{
		Method: http.MethodPost,
		Path:   "/api/v1/namespaces/" + url.PathEscape(p.Metadata.Namespace) + "/pods/" + url.PathEscape(p.Metadata.Name) + "/eviction",
		Body: map[string]any{
			"apiVersion": "policy/v1", "kind": "Eviction",
			"metadata": map[string]any{"namespace": p.Metadata.Namespace, "name": p.Metadata.Name},
			// A pod of the same name may have come since.
			"deleteOptions": map[string]any{"preconditions": map[string]any{"uid": p.Metadata.UID}},
		},
	}, nil)
	if kubeclient.Code(err) == http.StatusNotFound {
		return nil
	}
	return err
}
