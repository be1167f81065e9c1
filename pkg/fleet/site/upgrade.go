package site

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const (
	upgradesPath = "/apis/cairn-os.io/v1/upgrades"
	// hubUpgrade is the name of the Upgrade that follows the hub. attemptAnnotation has the attempt of its Task.
	hubUpgrade        = "from-hub"
	attemptAnnotation = "fleet.cairn-os.io/attempt"
)

// upgradeObject is the part of an Upgrade that a site writes and reads. Package upgrade/rollout has the whole, and links Kubernetes.
type upgradeObject struct {
	Metadata struct {
		Name        string            `json:"name"`
		Generation  int64             `json:"generation"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		Version string        `json:"version"`
		Pause   bool          `json:"pause"`
		Window  config.Window `json:"window"`
	} `json:"spec"`
	Status struct {
		ObservedGeneration      int64
		Phase, Version, Summary string
		Nodes                   []upgradeNode
	} `json:"status"`
}

type upgradeNode struct{ Name, Role, Phase, Message string }

func (u *upgradeObject) node(is func(upgradeNode) bool) *upgradeNode {
	if i := slices.IndexFunc(u.Status.Nodes, is); i >= 0 {
		return &u.Status.Nodes[i]
	}
	return nil
}

// begun reports whether a machine restarts into the Upgrade's version, or a server has done so.
func (u *upgradeObject) begun() bool {
	serverDone := u.node(func(n upgradeNode) bool { return n.Role == config.RoleServer && n.Phase == "Done" }) != nil
	tried := u.Status.Phase == "Restarting" || u.Status.Phase == "Failed"
	return u.Status.Version == u.Spec.Version && (tried || serverDone)
}

// progress tells the status of the Upgrade. Some till is always off, and gets the version when it is back; so that counts as done.
func (u *upgradeObject) progress(t fleet.Task) fleet.Progress {
	s := u.Status
	failed := u.node(func(n upgradeNode) bool { return n.Phase == "Failed" })
	unable := u.node(func(n upgradeNode) bool { return n.Phase == "Unable" && n.Role == config.RoleServer })
	awaited := u.node(func(n upgradeNode) bool {
		return n.Phase != "Done" && (n.Role == config.RoleServer || !slices.Contains([]string{"Off", "Unable", "Stalled"}, n.Phase))
	})
	switch {
	case s.Phase == "Refused":
		return t.Answer(fleet.PhaseRefused, s.Summary)
	case failed != nil:
		return t.Answer(fleet.PhaseFailed, failed.Name+": "+failed.Message)
	case s.Phase == "Done":
		return t.Answer(fleet.PhaseDone, "")
	case awaited == nil && len(s.Nodes) > 0:
		return t.Answer(fleet.PhaseDone, s.Summary)
	case u.Spec.Pause:
		return fleet.Progress{}
	case s.Phase == "Restarting":
		return t.Answer(fleet.PhaseApplying, s.Summary)
	case unable != nil:
		return t.Answer(fleet.PhaseRefused, unable.Name+": "+unable.Message)
	}
	return t.Answer(fleet.PhasePreparing, s.Summary)
}

// Upgrader makes an Upgrade of the hub's order. The hub names only the version: the source, the keys and the window are the site's.
type Upgrader struct {
	Admin  kubeclient.Access
	Allow  config.Allowance
	Window config.Window
	// Node and Running are this server's name and version.
	Node, Running string
}

// errUnjudged says that the cluster has not looked at a changed Upgrade yet.
var errUnjudged = errors.New("the Upgrade has no status yet")

// Follow is a Follower.
func (g Upgrader) Follow(ctx context.Context, s fleet.Standing) (fleet.Progress, error) {
	api, err := g.Admin()
	if err != nil {
		return fleet.Progress{}, err
	}
	var list struct{ Items []*upgradeObject }
	if err := api.Do(ctx, kubeclient.Request{Path: upgradesPath}, &list); err != nil {
		return fleet.Progress{}, err
	}
	var ours, theirs *upgradeObject
	for _, u := range list.Items {
		if u.Metadata.Name == hubUpgrade {
			ours = u
		} else {
			theirs = u
		}
	}
	switch t := s.Order.Upgrade; {
	case t.Target == "":
		return fleet.Progress{}, withdraw(ctx, api, ours)
	case g.Allow == config.AllowView:
		return t.Answer(fleet.PhaseRefused, "its cairn.fleet.allow is view"), withdraw(ctx, api, ours)
	case len(t.Target) > maxTarget || release.CheckVersion(t.Target) != nil:
		return t.Answer(fleet.PhaseRefused, "that is no version"), nil
	case release.Compare(t.Target, g.Running) < 0 && !t.Downgrade: // as a hub would order that was restored from an old backup
		return t.Answer(fleet.PhaseRefused, fmt.Sprintf("it runs the newer release %s, and the Rollout allows no downgrade", g.Running)), nil
	case theirs != nil:
		return t.Answer(fleet.PhaseRefused, "it has an Upgrade of its own, "+theirs.Metadata.Name), withdraw(ctx, api, ours)
	default:
		return g.obey(ctx, api, t, ours)
	}
}

// withdraw deletes the Upgrade, if there is one. It leaves no cluster between two versions.
func withdraw(ctx context.Context, api kubeclient.Client, u *upgradeObject) error {
	if u == nil {
		return nil
	}
	if phase := u.progress(fleet.Task{}).Phase; u.begun() && phase != fleet.PhaseDone && phase != fleet.PhaseFailed {
		return errors.New("the order is withdrawn, and its Upgrade stays until it has ended")
	}
	return deleteUpgrade(ctx, api)
}

func deleteUpgrade(ctx context.Context, api kubeclient.Client) error {
	err := api.Do(ctx, kubeclient.Request{Method: http.MethodDelete, Path: upgradesPath + "/" + hubUpgrade}, nil)
	if kubeclient.Code(err) == http.StatusNotFound { // another server was quicker
		return nil
	}
	return err
}

// obey writes the Upgrade unless it fits t. One that holds is paused: without an Upgrade, machines would follow their own channel.
func (g Upgrader) obey(ctx context.Context, api kubeclient.Client, t fleet.Task, u *upgradeObject) (fleet.Progress, error) {
	attempt := strconv.Itoa(t.Attempt)
	same := u != nil && u.Spec.Version == t.Target
	pause := t.Hold && !(same && u.begun())
	if same && u.Metadata.Annotations[attemptAnnotation] == attempt && u.Spec.Pause == pause {
		if u.Status.ObservedGeneration != u.Metadata.Generation {
			return fleet.Progress{}, errUnjudged
		}
		return u.progress(t), g.keepWindow(ctx, api, u)
	}
	if same && u.Status.Phase == "Failed" && u.Metadata.Annotations[attemptAnnotation] != attempt { // the orders of a new Upgrade are new ones
		if err := deleteUpgrade(ctx, api); err != nil {
			return fleet.Progress{}, err
		}
	}
	if err := g.apply(ctx, api, t.Target, attempt, pause); err != nil || pause {
		return fleet.Progress{}, err
	}
	return t.Answer(fleet.PhasePreparing, ""), nil
}

// keepWindow passes a change of cairn.upgrade.window on. Servers may differ in that, so the first by name decides.
func (g Upgrader) keepWindow(ctx context.Context, api kubeclient.Client, u *upgradeObject) error {
	first := u.node(func(n upgradeNode) bool { return n.Role == config.RoleServer && n.Phase != "Off" })
	if first == nil || first.Name != g.Node || reflect.DeepEqual(u.Spec.Window, g.Window) {
		return nil
	}
	return g.apply(ctx, api, u.Spec.Version, u.Metadata.Annotations[attemptAnnotation], u.Spec.Pause)
}

// apply leaves the fields that somebody in the shop has added, such as concurrency.
func (g Upgrader) apply(ctx context.Context, api kubeclient.Client, version, attempt string, pause bool) error {
	spec := object{"version": version, "pause": pause}
	if g.Window.Start != "" {
		spec["window"] = g.Window
	}
	return api.Apply(ctx, upgradesPath+"/"+hubUpgrade, object{
		"apiVersion": "cairn-os.io/v1", "kind": "Upgrade", "spec": spec,
		"metadata": object{"name": hubUpgrade, "annotations": object{attemptAnnotation: attempt}},
	})
}
