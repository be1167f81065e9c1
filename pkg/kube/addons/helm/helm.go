// Package helm installs, upgrades and uninstalls what HelmCharts and HelmChartConfigs (helm.cattle.io/v1) describe, as k3s does. Helm
// runs on the server and not in a pod. So it needs no image and no pod network.
//
//	helm      what each chart needs next
//	runs      which runs of Helm are under way, and when another may begin
//	job       the arguments and files of a run
//	release   what a run does; guard protects data, and hooks finds what it waits for
//	registry  where an oci:// chart comes from
//	protect   who may change the records of a release
//	removed   API versions that a release has and the cluster has not
//	report    what the HelmChart and `cairnctl status` say
package helm

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"github.com/k3s-io/helm-controller/pkg/crds"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/client-go/util/retry"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/addons/deploy"
	"github.com/cairn-os/cairn/pkg/kube/addons/event"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/problem"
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
	// interval is how often Secrets and static files are compared, and failed charts looked at.
	interval = 30 * time.Second

	// k3s leaves a chart alone that has the first annotation, or that names another controller in the second.
	unmanagedAnnotation = "helmcharts.helm.cattle.io/unmanaged"
	managerAnnotation   = "helmcharts.cattle.io/managed-by"
	k3sManager          = "helm-controller"
)

// Definitions returns the manifest of the two kinds. They are k3s's, with our state in the place of its Job, and with a status for
// HelmChartConfigs.
func Definitions() ([]byte, error) {
	all, err := crds.List()
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b *apiextensionsv1.CustomResourceDefinition) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range all {
		version := &d.Spec.Versions[0]
		for i := range version.AdditionalPrinterColumns {
			if c := &version.AdditionalPrinterColumns[i]; c.JSONPath == ".status.jobName" {
				c.Name, c.JSONPath, c.Priority = "Deployed", ".status.conditions[?(@.type=='Deployed')].status", 0
			}
		}
		if d.Spec.Names.Plural == Configs.Resource {
			version.Subresources = &apiextensionsv1.CustomResourceSubresources{Status: &apiextensionsv1.CustomResourceSubresourceStatus{}}
			version.Schema.OpenAPIV3Schema.Properties["status"] = apiextensionsv1.JSONSchemaProps{
				Type: "object", Properties: map[string]apiextensionsv1.JSONSchemaProps{
					"ignored": {Type: "string", Description: "The values that have no effect, and why."},
				},
			}
			version.AdditionalPrinterColumns = append(version.AdditionalPrinterColumns,
				apiextensionsv1.CustomResourceColumnDefinition{Name: "Ignored", Type: "string", JSONPath: ".status.ignored"})
		}
	}
	return json.Marshal(map[string]any{"items": all})
}

// Translator turns the values of a HelmChartConfig into those of a chart that is part of Cairn. ignored names each value that it has
// left out, and says why.
type Translator func(config map[string]any) (values map[string]any, ignored []string, err error)

// Options are what a Controller needs.
type Options struct {
	Client  kubernetes.Interface
	Dynamic dynamic.Interface
	Applier *deploy.Applier
	// Static is the folder behind k3s's URL of static files.
	Static string
	// Translators are by spec.chart.
	Translators map[string]Translator
	// Resolver lets Helm reach a repository that is a Service of the cluster.
	Resolver Resolver
	// Registries returns the machine's mirrors, CAs and logins, which also count for oci:// charts.
	Registries func() config.Registries
	Log        *slog.Logger
}

// Controller keeps releases as their HelmCharts say.
type Controller struct {
	Options
	events record.EventRecorder
	failed *flowcontrol.Backoff // by a chart's UID and what was tried
}

// New returns a controller that works until ctx ends.
func New(ctx context.Context, o Options) *Controller {
	return &Controller{o, event.NewRecorder(ctx, o.Client, "helm"), flowcontrol.NewBackOff(10*time.Second, 15*time.Minute)}
}

// Run works until ctx ends, and returns after all runs of Helm have ended. A chart that fails says why in its status and by an Event,
// and is tried again.
func (c *Controller) Run(ctx context.Context) error {
	factory := dynamicinformer.NewDynamicSharedInformerFactory(c.Dynamic, 0)
	changed, err := changes.Start(ctx, factory.ForResource(Charts).Informer(), factory.ForResource(Configs).Informer())
	if err != nil {
		return err
	}
	running := newRuns(meminfo.Available, changed.Wake)
	defer running.wait()
	for pause := interval; changed.Wait(ctx, pause); {
		if err := c.pass(ctx, running); err != nil && ctx.Err() == nil {
			c.Log.Warn("charts", "error", err)
		}
		c.failed.GC()
		if pause = interval; running.any() {
			pause = headStart // a chart may be waiting for its turn
		}
	}
	return nil
}

// pass begins and cancels runs, as the charts need it now. It waits for none of them.
func (c *Controller) pass(ctx context.Context, running *runs) error {
	running.reap() // before the list, so that the list has all that an ended run wrote
	charts, err := list(ctx, c.Dynamic)
	if err != nil {
		return err
	}
	running.cancelOthers(func(uid types.UID) bool {
		return slices.ContainsFunc(charts, func(chart *helmv1.HelmChart) bool { return chart.UID == uid })
	})
	for _, chart := range charts {
		err = errors.Join(err, c.reconcile(ctx, running, chart))
	}
	return err
}

func (c *Controller) reconcile(ctx context.Context, running *runs, chart *helmv1.HelmChart) error {
	next, err := c.plan(ctx, chart)
	if current, busy := running.of(chart.UID); busy {
		// A plan may fail because the API server is busy. That alone must not end a run.
		if current.generation != chart.Generation || err == nil && current.what != next.what {
			current.cancel()
		}
		return nil
	}
	switch {
	case err != nil:
		return err
	case next.problem != nil:
		return errors.Join(c.setDone(ctx, chart, ""), c.report(ctx, chart, next.problem, nil))
	case next.do == nil:
		return c.reviewWarnings(ctx, chart)
	case c.failed.IsInBackOffSinceUpdate(string(chart.UID)+next.what, time.Now()):
		return nil
	}
	if err := c.hold(ctx, chart, true); err != nil {
		return err
	}
	if obstacle := running.obstacle(); obstacle != "" {
		return c.setWaiting(ctx, chart, obstacle)
	}
	running.begin(ctx, chart, next.what, func(ctx context.Context) {
		if err := c.attempt(ctx, chart, next); err != nil {
			c.Log.Warn("chart failed", "chart", chart.Namespace+"/"+chart.Name, "cause", problem.Cause(err.Error()))
		}
	})
	return nil
}

// Withdraw finishes the charts that are being deleted, and leaves the others to their owner.
func (c *Controller) Withdraw(ctx context.Context) error {
	charts, err := list(ctx, c.Dynamic)
	for _, chart := range charts {
		if chart.DeletionTimestamp != nil {
			err = errors.Join(err, c.attempt(ctx, chart, c.uninstallation()))
		} else {
			err = errors.Join(err, c.hold(ctx, chart, false))
		}
	}
	return err
}

// list returns the charts that are Cairn's to install, first those that the cluster needs to run pods. It asks the API server: an
// informer may not know yet that a chart is done.
func list(ctx context.Context, d dynamic.Interface) ([]*helmv1.HelmChart, error) {
	found, err := d.Resource(Charts).List(ctx, metav1.ListOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var first, others []*helmv1.HelmChart
	for _, item := range found.Items {
		chart := &helmv1.HelmChart{}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(item.Object, chart); err != nil {
			// Only spec.timeout passes the definition's schema and fails here. The chart must still be reported, and be deletable.
			unstructured.RemoveNestedField(item.Object, "spec", "timeout")
			if runtime.DefaultUnstructuredConverter.FromUnstructured(item.Object, chart) != nil {
				continue
			}
			chart.Spec.Timeout = &metav1.Duration{Duration: -1}
		}
		switch {
		case unmanaged(chart) && !slices.Contains(chart.Finalizers, finalizer):
		case chart.Spec.Bootstrap:
			first = append(first, chart)
		default:
			others = append(others, chart)
		}
	}
	return append(first, others...), nil
}

func unmanaged(chart *helmv1.HelmChart) bool {
	_, leftAlone := chart.Annotations[unmanagedAnnotation]
	manager, named := chart.Annotations[managerAnnotation]
	return leftAlone || named && manager != k3sManager
}

// task is what a chart needs next. Its zero value means nothing.
type task struct {
	what string // differs if the task does
	do   func(context.Context, *release) error
	// problem is why the chart cannot be run at all, such as a Secret that is missing.
	problem error
}

// isTransient reports whether the API server has failed, and the chart is not at fault.
func isTransient(err error) bool {
	var refused apierrors.APIStatus
	if errors.As(err, &refused) {
		return refused.Status().Code >= http.StatusTooManyRequests
	}
	return errors.As(err, new(*url.Error))
}

func (c *Controller) plan(ctx context.Context, chart *helmv1.HelmChart) (task, error) {
	if unmanaged(chart) {
		return task{what: "release", do: c.letGo}, nil
	}
	if chart.DeletionTimestamp != nil {
		if !slices.Contains(chart.Finalizers, finalizer) { // it waits for somebody else's
			return task{}, nil
		}
		return c.uninstallation(), nil
	}
	config, ignored, err := c.config(ctx, chart)
	if err != nil {
		return task{}, err
	}
	j, err := newJob(ctx, c.Options, chart, config.Spec)
	if err != nil && !isTransient(err) {
		return task{problem: err}, nil
	}
	if err != nil {
		return task{}, err
	}
	if err := c.reportIgnored(ctx, config, ignored, j.ignored); err != nil {
		return task{}, err
	}
	digest := targetNamespace(chart) + "/" + j.digest()
	if chart.Annotations[doneAnnotation] == digest {
		// As in k3s, a release that somebody has uninstalled comes back.
		r := &release{Options: c.Options, chart: chart}
		if exists, err := r.exists(ctx); exists || err != nil {
			if !slices.Contains(chart.Finalizers, finalizer) { // it was unmanaged for a while, or the add-on disabled
				err = errors.Join(err, r.protect(ctx), c.hold(ctx, chart, true))
			}
			return task{}, err
		}
	}
	return task{what: digest, do: func(ctx context.Context, r *release) error {
		if err := c.setDone(ctx, chart, ""); err != nil { // whatever happens now, the release is no longer that of the old digest
			return err
		}
		result := r.install(ctx, j)
		if result == nil || errors.Is(result, errAborted) {
			r.done = digest
		}
		return result
	}}, nil
}

func (c *Controller) uninstallation() task {
	return task{what: "uninstall", do: func(ctx context.Context, r *release) error {
		if err := r.uninstallAll(ctx); err != nil {
			return err
		}
		return c.letGo(ctx, r)
	}}
}

// letGo ends Cairn's charge of a chart.
func (c *Controller) letGo(ctx context.Context, r *release) error {
	if err := r.unprotect(ctx); err != nil {
		return err
	}
	return c.hold(ctx, r.chart, false)
}

// config returns the HelmChartConfig of a chart and its status.ignored. Without one it returns an empty object.
func (c *Controller) config(ctx context.Context, chart *helmv1.HelmChart) (config *helmv1.HelmChartConfig, ignored string, err error) {
	config = &helmv1.HelmChartConfig{}
	found, err := c.Dynamic.Resource(Configs).Namespace(chart.Namespace).Get(ctx, chart.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return config, "", nil
	} else if err != nil {
		return nil, "", err
	}
	ignored, _, _ = unstructured.NestedString(found.Object, "status", "ignored")
	return config, ignored, runtime.DefaultUnstructuredConverter.FromUnstructured(found.Object, config)
}

// attempt does a task, and writes into the chart what it waits for and how it has ended.
func (c *Controller) attempt(ctx context.Context, chart *helmv1.HelmChart, t task) error {
	r := &release{Options: c.Options, chart: chart}
	stop := c.followWaiting(ctx, r)
	result := t.do(ctx, r)
	stop()
	switch {
	case ctx.Err() != nil: // the chart has changed, or this server leads no more
		return nil
	case result == nil && r.done == "": // the chart is gone, or not ours
		return nil
	case r.done == "":
		c.failed.Next(string(chart.UID)+t.what, time.Now())
	}
	err := c.report(ctx, chart, result, slices.Concat(unusedFields(chart.Spec), r.warnings))
	if err == nil && r.done != "" {
		err = c.setDone(ctx, chart, r.done)
	}
	return errors.Join(result, err)
}

func (c *Controller) setDone(ctx context.Context, chart *helmv1.HelmChart, digest string) error {
	return c.patch(ctx, Charts, chart, fields{"metadata": fields{"annotations": fields{doneAnnotation: digest}}})
}

// hold adds or removes the finalizer. It adds none to a chart that is being deleted.
func (c *Controller) hold(ctx context.Context, chart *helmv1.HelmChart, held bool) error {
	if held && (chart.DeletionTimestamp != nil || slices.Contains(chart.Finalizers, finalizer)) {
		return nil
	}
	return retry.RetryOnConflict(retry.DefaultRetry, func() error {
		now, err := c.Dynamic.Resource(Charts).Namespace(chart.Namespace).Get(ctx, chart.Name, metav1.GetOptions{})
		if err != nil || slices.Contains(now.GetFinalizers(), finalizer) == held {
			return err
		}
		all := slices.DeleteFunc(now.GetFinalizers(), func(f string) bool { return f == finalizer })
		if held {
			all = append(all, finalizer)
		}
		return c.patch(ctx, Charts, chart, fields{"metadata": fields{"finalizers": all, "resourceVersion": now.GetResourceVersion()}})
	})
}

type fields = map[string]any

func (c *Controller) patch(ctx context.Context, resource schema.GroupVersionResource, o metav1.Object, change fields, subresource ...string) error {
	text, err := json.Marshal(change)
	if err == nil {
		_, err = c.Dynamic.Resource(resource).Namespace(o.GetNamespace()).Patch(ctx, o.GetName(), types.MergePatchType, text, metav1.PatchOptions{}, subresource...)
	}
	return err
}
