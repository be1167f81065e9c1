// Package helm installs, upgrades and uninstalls what HelmCharts and HelmChartConfigs (helm.cattle.io/v1) describe, as k3s does. Helm
// runs on the server and not in a pod, one chart at a time. So it needs no image, no pod network and no cluster DNS.
package helm

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"github.com/k3s-io/helm-controller/pkg/crds"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/kube/battery/addon"
	"github.com/cairn-os/cairn/pkg/kube/battery/event"
	"github.com/cairn-os/cairn/pkg/kube/changes"
)

// The resources.
var (
	Charts  = helmv1.SchemeGroupVersion.WithResource("helmcharts")
	Configs = helmv1.SchemeGroupVersion.WithResource("helmchartconfigs")
)

const (
	finalizer = "cairn-os.io/uninstall"
	// doneAnnotation holds the digest of the job that ran last, if that needs no retry.
	doneAnnotation = "cairn-os.io/done"
	deployed       = helmv1.HelmChartConditionType("Deployed")
	// interval is how often Secrets and static files are compared, and failed charts looked at.
	interval = 30 * time.Second
)

// Definitions returns the manifest of the two kinds. They are k3s's, with our state in the place of its Job.
func Definitions() ([]byte, error) {
	all, err := crds.List()
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b *apiextensionsv1.CustomResourceDefinition) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range all {
		for i := range d.Spec.Versions[0].AdditionalPrinterColumns {
			if c := &d.Spec.Versions[0].AdditionalPrinterColumns[i]; c.JSONPath == ".status.jobName" {
				c.Name, c.JSONPath, c.Priority = "Deployed", ".status.conditions[?(@.type=='Deployed')].status", 0
			}
		}
	}
	return json.Marshal(map[string]any{"items": all})
}

// Controller keeps releases as their HelmCharts say.
type Controller struct {
	client  kubernetes.Interface
	dynamic dynamic.Interface
	applier *addon.Applier
	static  string
	events  record.EventRecorder
	failed  *flowcontrol.Backoff // by a chart's UID and what was tried
}

// New returns a controller that works until ctx ends. static is the folder behind k3s's URL of static files.
func New(ctx context.Context, client kubernetes.Interface, d dynamic.Interface, applier *addon.Applier, static string) *Controller {
	return &Controller{client, d, applier, static, event.NewRecorder(ctx, client, "helm"), flowcontrol.NewBackOff(10*time.Second, 15*time.Minute)}
}

// Run works until ctx ends. A chart that fails says why in its status and by an Event, and is tried again.
func (c *Controller) Run(ctx context.Context, log *slog.Logger) error {
	factory := dynamicinformer.NewDynamicSharedInformerFactory(c.dynamic, 0)
	changed, err := changes.Start(ctx, factory.ForResource(Charts).Informer(), factory.ForResource(Configs).Informer())
	for err == nil && changed.Wait(ctx, interval) {
		if err := c.each(ctx, c.reconcile); err != nil && ctx.Err() == nil {
			log.Warn("charts", "error", err)
		}
		c.failed.GC()
	}
	return err
}

// Withdraw finishes the charts that are being deleted, and leaves the others to their owner.
func (c *Controller) Withdraw(ctx context.Context) error {
	return c.each(ctx, func(ctx context.Context, chart *helmv1.HelmChart) error {
		if chart.DeletionTimestamp != nil {
			return c.reconcile(ctx, chart)
		}
		return c.hold(ctx, chart, false)
	})
}

// each calls do for all charts, first for those that the cluster needs to run pods. It asks the API server: an informer may not know
// yet that a chart is done.
func (c *Controller) each(ctx context.Context, do func(context.Context, *helmv1.HelmChart) error) error {
	list, err := c.dynamic.Resource(Charts).List(ctx, metav1.ListOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	var first, others []*helmv1.HelmChart
	for _, item := range list.Items {
		chart := &helmv1.HelmChart{}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(item.Object, chart); err != nil {
			c.events.Eventf(&item, corev1.EventTypeWarning, "Failed", "The spec cannot be read: %v", err)
		} else if chart.Spec.Bootstrap {
			first = append(first, chart)
		} else {
			others = append(others, chart)
		}
	}
	for _, chart := range append(first, others...) {
		err = errors.Join(err, do(ctx, chart))
	}
	return err
}

func (c *Controller) reconcile(ctx context.Context, chart *helmv1.HelmChart) error {
	r := release{chart, c.client, c.dynamic, c.applier}
	if chart.DeletionTimestamp != nil {
		return c.attempt(ctx, chart, "uninstall", func() error {
			if err := r.uninstall(ctx, metav1.NamespaceAll); err != nil {
				return err
			}
			return c.hold(ctx, chart, false)
		})
	}
	if err := c.hold(ctx, chart, true); err != nil {
		return err
	}
	var config helmv1.HelmChartConfig
	found, err := c.dynamic.Resource(Configs).Namespace(chart.Namespace).Get(ctx, chart.Name, metav1.GetOptions{})
	if err == nil {
		err = runtime.DefaultUnstructuredConverter.FromUnstructured(found.Object, &config)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	j, err := newJob(ctx, c.client.CoreV1(), c.static, chart, config.Spec)
	if err != nil {
		return errors.Join(c.setDone(ctx, chart, ""), c.report(ctx, chart, err))
	}
	digest := r.namespace() + "/" + j.digest()
	if chart.Annotations[doneAnnotation] == digest {
		return nil
	}
	return c.attempt(ctx, chart, digest, func() error {
		if err := c.setDone(ctx, chart, ""); err != nil { // whatever happens now, the release is no longer that of the old digest
			return err
		}
		result := r.install(ctx, j)
		if result != nil && !errors.Is(result, errAborted) {
			return result
		}
		if err := c.report(ctx, chart, result); err != nil {
			return err
		}
		return c.setDone(ctx, chart, digest)
	})
}

// attempt calls do, unless the same thing failed a short time ago. It reports a failure.
func (c *Controller) attempt(ctx context.Context, chart *helmv1.HelmChart, what string, do func() error) error {
	key := string(chart.UID) + what
	if c.failed.IsInBackOffSinceUpdate(key, time.Now()) {
		return nil
	}
	err := do()
	if err == nil {
		return nil
	}
	c.failed.Next(key, time.Now())
	return errors.Join(err, c.report(ctx, chart, err))
}

// report writes the outcome into the status, and makes an Event unless it is the same failure again.
func (c *Controller) report(ctx context.Context, chart *helmv1.HelmChart, problem error) error {
	kind, holds, other, message := corev1.EventTypeNormal, deployed, helmv1.HelmChartFailed, "Helm has installed or upgraded the release"
	if problem != nil {
		kind, holds, other, message = corev1.EventTypeWarning, other, holds, nodeevent.Cut(problem.Error())
	}
	conditions := []helmv1.HelmChartCondition{{Type: holds, Status: corev1.ConditionTrue, Message: message}, {Type: other, Status: corev1.ConditionFalse}}
	if problem != nil && slices.Equal(conditions, chart.Status.Conditions) {
		return nil
	}
	c.events.Event(chart, kind, string(holds), message)
	return c.patch(ctx, chart, fields{"status": fields{"conditions": conditions}}, "status")
}

func (c *Controller) setDone(ctx context.Context, chart *helmv1.HelmChart, digest string) error {
	return c.patch(ctx, chart, fields{"metadata": fields{"annotations": fields{doneAnnotation: digest}}})
}

// hold adds or removes the finalizer.
func (c *Controller) hold(ctx context.Context, chart *helmv1.HelmChart, held bool) error {
	if slices.Contains(chart.Finalizers, finalizer) == held {
		return nil
	}
	all := slices.DeleteFunc(slices.Clone(chart.Finalizers), func(f string) bool { return f == finalizer })
	if held {
		all = append(all, finalizer)
	}
	return c.patch(ctx, chart, fields{"metadata": fields{"finalizers": all, "resourceVersion": chart.ResourceVersion}})
}

type fields = map[string]any

func (c *Controller) patch(ctx context.Context, chart *helmv1.HelmChart, change fields, subresource ...string) error {
	text, err := json.Marshal(change)
	if err == nil {
		_, err = c.dynamic.Resource(Charts).Namespace(chart.Namespace).Patch(ctx, chart.Name, types.MergePatchType, text, metav1.PatchOptions{}, subresource...)
	}
	return err
}
