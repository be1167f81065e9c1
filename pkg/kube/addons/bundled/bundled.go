// Package bundled applies the manifests of the hub's bundle, and says when what they describe runs. It takes them from the cluster, and not
// from a server's disk: a server that was off would bring an older bundle back.
package bundled

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/kube/addons/deploy"
	"github.com/cairn-os/cairn/pkg/kube/changes"
)

const (
	// patience is how long an error may last until the manifests have failed. An object may wait for the chart that defines its kind.
	patience = 5 * time.Minute
	// The pauses between two looks: while manifests are applied, after they have failed, and once they are done.
	eagerPause, failedPause, idlePause = 5 * time.Second, time.Minute, 24 * time.Hour
)

var errDeadline = errors.New("it is not ready after its progressDeadlineSeconds")

// Controller follows the Secret bundle.AgentsSecret. All fields are required.
type Controller struct {
	Client  kubernetes.Interface
	Applier *deploy.Applier
	// Chart reports whether the release of a HelmChart is as that says, or returns why Helm has failed.
	Chart func(context.Context, *unstructured.Unstructured) (bool, error)
	Log   *slog.Logger

	revision string // that this term works on
	applied  bool
	failing  time.Time // since when
}

// Run works until ctx ends. Like the manifests directory, it applies all once at each start.
func (c *Controller) Run(ctx context.Context) error {
	informer := coreinformers.NewFilteredSecretInformer(c.Client, bundle.Namespace, 0, nil, func(o *metav1.ListOptions) {
		o.FieldSelector = "metadata.name=" + bundle.AgentsSecret
	})
	changed, err := changes.Start(ctx, informer)
	if err != nil {
		return err
	}
	for pause := idlePause; changed.Wait(ctx, pause); {
		pause = idlePause
		for _, secret := range changes.List[corev1.Secret](informer) {
			switch phase, err := c.pass(ctx, secret, time.Now()); {
			case err != nil:
				c.Log.Warn("the bundle's manifests are not followed; trying again", "error", err)
				pause = failedPause
			case phase == fleet.PhaseApplying:
				pause = eagerPause
			case phase == fleet.PhaseFailed || !c.applied:
				pause = failedPause
			}
		}
	}
	return nil
}

// pass applies an edition unless that is done, and writes its outcome. One that was done stays so: later faults are problems of the status.
func (c *Controller) pass(ctx context.Context, secret *corev1.Secret, now time.Time) (fleet.Phase, error) {
	e, err := bundle.EditionIn(secret.Data)
	if err != nil {
		return "", err
	}
	if e.Revision() != c.revision {
		c.revision, c.applied, c.failing = e.Revision(), false, time.Time{}
	}
	before := bundle.OutcomeIn(secret.Annotations, c.revision).Phase
	if c.applied && before == fleet.PhaseDone {
		return before, nil
	}
	group, err := c.open(ctx, e)
	if err != nil {
		return "", err
	}
	awaited, err := c.apply(ctx, group)
	phase := fleet.PhaseApplying
	switch {
	case before == fleet.PhaseDone || err == nil && awaited == "":
		phase, awaited = fleet.PhaseDone, ""
	case err == nil:
		c.failing = time.Time{}
	default:
		if awaited, _, _ = strings.Cut(err.Error(), "\n"); c.failing.IsZero() {
			c.failing = now
		}
		if before == fleet.PhaseFailed || errors.Is(err, errDeadline) || now.Sub(c.failing) >= patience {
			phase = fleet.PhaseFailed
		}
	}
	return phase, c.tell(ctx, secret, bundle.Outcome(c.revision, phase, nodeevent.Cut(awaited)))
}

// open returns the manifests of an edition. A server has checked its signature, and only administrators write these Secrets.
func (c *Controller) open(ctx context.Context, e bundle.Edition) (deploy.Group, error) {
	group := deploy.Group{Name: "bundle", Files: map[string]string{}}
	head, err := e.Head()
	if err != nil {
		return group, err
	}
	group.Prune = head.Prune
	whole, err := c.Client.CoreV1().Secrets(bundle.Namespace).Get(ctx, bundle.WholeSecret, metav1.GetOptions{})
	if err != nil {
		return group, err
	}
	if !e.Same(whole.Data) {
		return group, errors.New("a newer bundle waits for the servers' config")
	}
	files, err := bundle.Signed(whole.Data).Open(head, bundle.Manifests, e.Values)
	for path, text := range files {
		group.Files[strings.TrimPrefix(path, bundle.ManifestsDir)] = text
	}
	return group, err
}

// apply returns the first object that does not run yet, or why one does not. It waits for no DaemonSet, because some till is always off.
func (c *Controller) apply(ctx context.Context, group deploy.Group) (awaited string, err error) {
	if !c.applied {
		if err := c.Applier.SyncGroup(ctx, group); err != nil {
			return "", err
		}
		c.applied = true
	}
	all, err := c.Applier.Applied(ctx, group, "Deployment", "StatefulSet", "HelmChart")
	for _, o := range all {
		name := o.GetKind() + " " + o.GetNamespace() + "/" + o.GetName()
		runs, err := c.runs(ctx, o)
		if err != nil {
			return "", fmt.Errorf("%s: %w%s", name, err, c.cause(ctx, o))
		}
		if !runs && awaited == "" {
			awaited = name + " is not ready" + c.cause(ctx, o)
		}
	}
	return awaited, err
}

func (c *Controller) runs(ctx context.Context, o *unstructured.Unstructured) (bool, error) {
	if o.GetKind() == "HelmChart" {
		return c.Chart(ctx, o)
	}
	result, err := status.Compute(o)
	if err == nil && result.Status == status.FailedStatus {
		err = errDeadline
	}
	return err == nil && result.Status == status.CurrentStatus, err
}

// cause returns a colon and why a container of a workload waits, or "".
func (c *Controller) cause(ctx context.Context, o *unstructured.Unstructured) string {
	selector, _, _ := unstructured.NestedStringMap(o.Object, "spec", "selector", "matchLabels")
	if len(selector) == 0 {
		return ""
	}
	pods, err := c.Client.CoreV1().Pods(o.GetNamespace()).List(ctx, metav1.ListOptions{LabelSelector: labels.Set(selector).String()})
	if err != nil {
		return ""
	}
	for _, pod := range pods.Items {
		for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			if w := s.State.Waiting; w != nil {
				return fmt.Sprintf(": %s, with the image %s", w.Reason, s.Image)
			}
		}
	}
	return ""
}

func (c *Controller) tell(ctx context.Context, secret *corev1.Secret, outcome string) error {
	if secret.Annotations[bundle.OutcomeAnnotation] == outcome {
		return nil
	}
	patch, _ := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{bundle.OutcomeAnnotation: outcome}}})
	_, err := c.Client.CoreV1().Secrets(bundle.Namespace).Patch(ctx, secret.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}
