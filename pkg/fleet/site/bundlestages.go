package site

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// stage sums up the outcomes of some machines, or of the manifests. Each text is the first of its kind.
type stage struct {
	failed, awaited string
	off             []string
}

func (s *stage) add(who string, p fleet.Progress) {
	switch p.Phase {
	case fleet.PhaseDone:
	case fleet.PhaseFailed:
		s.failed = cmp.Or(s.failed, who+": "+p.Message)
	default:
		s.awaited = cmp.Or(s.awaited, who+": "+cmp.Or(p.Message, "not begun"))
	}
}

// machineStages returns the stages of the machines by their roles. One that is off follows when it is back, unless it went off in its trial.
func machineStages(ctx context.Context, api kubeclient.Client, revision string, h bundle.Head) (servers, agents stage, err error) {
	nodes := ownnode.Client{Access: func() (kubeclient.Client, error) { return api, nil }}
	err = ownnode.Nodes(ctx, nodes, url.Values{}, func(n node) bool {
		m, _ := n.machine()
		s, part := &agents, bundle.Agents
		if m.Role == config.RoleServer {
			s, part = &servers, bundle.Servers
		}
		switch p := bundle.OutcomeIn(n.Metadata.Annotations, revision); {
		case !h.Changes(part):
		case h.Parts[part] == "" && n.Metadata.Annotations[bundle.OutcomeAnnotation] == "": // it has no config to prune
		case p.Phase == "" && !m.Ready:
			s.off = append(s.off, m.Name)
		case n.Metadata.Annotations[bundle.OutcomeAnnotation] == "":
			s.add(m.Name, fleet.Progress{Message: "not begun; if that lasts, it lacks cairn.fleet.signers"})
		default:
			s.add(m.Name, p)
		}
		return true
	})
	return servers, agents, err
}

// advance releases an edition to the agents and the control plane once the servers have kept their config, and tells how far all are.
func (b *Bundles) advance(ctx context.Context, api kubeclient.Client, t fleet.Task, e bundle.Edition) (fleet.Progress, error) {
	head, err := e.Head()
	if err != nil {
		return t.Answer(fleet.PhaseFailed, err.Error()), nil
	}
	servers, rest, err := machineStages(ctx, api, e.Revision(), head)
	if err != nil {
		return fleet.Progress{}, err
	}
	released, err := bundle.Load(ctx, api, bundle.AgentsSecret)
	if err != nil {
		return fleet.Progress{}, err
	}
	if before, _ := bundle.EditionIn(released.Data); before.Revision() != e.Revision() && servers.failed+servers.awaited == "" {
		if err := releaseEdition(ctx, api, e); err != nil {
			return fleet.Progress{}, err
		}
	}
	if head.Changes(bundle.Manifests) {
		rest.add("manifests", bundle.OutcomeIn(released.Metadata.Annotations, e.Revision()))
	}
	switch off := append(servers.off, rest.off...); {
	case servers.failed+rest.failed != "":
		return t.Answer(fleet.PhaseFailed, cmp.Or(servers.failed, rest.failed)), nil
	case servers.awaited+rest.awaited != "":
		return t.Answer(fleet.PhaseApplying, cmp.Or(servers.awaited, rest.awaited)), nil
	case len(off) > 0:
		return t.Answer(fleet.PhaseDone, "these are off, and follow when they are back: "+strings.Join(off, ", ")), nil
	}
	return t.Answer(fleet.PhaseDone, ""), nil
}

// releaseEdition writes the Secret that every node may read.
func releaseEdition(ctx context.Context, api kubeclient.Client, e bundle.Edition) error {
	whole, err := bundle.Load(ctx, api, bundle.WholeSecret)
	if err != nil {
		return err
	}
	if !e.Same(whole.Data) {
		return errors.New("the Secret " + bundle.WholeSecret + " has another bundle")
	}
	for kind, o := range map[string]object{
		"Role": {"rules": []object{{
			"apiGroups": []string{""}, "resources": []string{"secrets"}, "resourceNames": []string{bundle.AgentsSecret}, "verbs": []string{"get"},
		}}},
		"RoleBinding": {
			"roleRef":  object{"apiGroup": rbacGroup, "kind": "Role", "name": bundle.AgentsSecret},
			"subjects": []object{{"apiGroup": rbacGroup, "kind": "Group", "name": "system:nodes"}},
		},
	} {
		o["apiVersion"], o["kind"], o["metadata"] = rbacGroup+"/v1", kind, object{"name": bundle.AgentsSecret}
		if err := api.Apply(ctx, "/apis/"+rbacGroup+"/v1/namespaces/"+bundle.Namespace+"/"+strings.ToLower(kind)+"s/"+bundle.AgentsSecret, o); err != nil {
			return err
		}
	}
	e.Signed = whole.Data
	return bundle.Store(ctx, api, bundle.AgentsSecret, e.Data(bundle.Agents))
}
