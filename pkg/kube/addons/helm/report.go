package helm

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/kube/diagnosis"
	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// The conditions of a HelmChart, beside k3s's Failed.
const (
	deployed helmv1.HelmChartConditionType = "Deployed"
	waiting  helmv1.HelmChartConditionType = "Waiting" // its message says for what
	warned   helmv1.HelmChartConditionType = "Warning" // its message has a line for each
)

// waitInterval is how often a run that takes long looks at what it waits for.
const waitInterval = 5 * time.Second

// message returns that of a condition which is true, or "".
func message(chart *helmv1.HelmChart, kind helmv1.HelmChartConditionType) string {
	for _, c := range chart.Status.Conditions {
		if c.Type == kind && c.Status == corev1.ConditionTrue {
			return c.Message
		}
	}
	return ""
}

// setConditions writes the conditions that differ. One without a message is false.
func (c *Controller) setConditions(ctx context.Context, chart *helmv1.HelmChart, messages map[helmv1.HelmChartConditionType]string) error {
	var all []helmv1.HelmChartCondition
	for _, kind := range []helmv1.HelmChartConditionType{deployed, helmv1.HelmChartFailed, waiting, warned} {
		text, changes := messages[kind]
		if !changes {
			text = message(chart, kind)
		}
		condition := helmv1.HelmChartCondition{Type: kind, Status: corev1.ConditionFalse}
		if text != "" {
			condition.Status, condition.Message = corev1.ConditionTrue, nodeevent.Cut(text)
		}
		all = append(all, condition)
	}
	if slices.Equal(all, chart.Status.Conditions) {
		return nil
	}
	if err := c.patch(ctx, Charts, chart, fields{"status": fields{"conditions": all}}, "status"); err != nil {
		return err
	}
	chart.Status.Conditions = all
	return nil
}

// report writes the outcome of a run into the status. It makes an Event unless it is the same failure again.
func (c *Controller) report(ctx context.Context, chart *helmv1.HelmChart, failed error, warnings []string) error {
	success, failure := "Helm has installed or upgraded the release", ""
	if failed != nil {
		success, failure = "", nodeevent.Cut(failed.Error())
	}
	if failed == nil {
		c.events.Event(chart, corev1.EventTypeNormal, string(deployed), success)
	} else if failure != message(chart, helmv1.HelmChartFailed) {
		c.events.Event(chart, corev1.EventTypeWarning, string(helmv1.HelmChartFailed), summary(helmv1.HelmChartFailed, failure)+". "+advice(chart, failure))
	}
	for _, text := range warnings {
		c.events.Event(chart, corev1.EventTypeWarning, string(warned), summary(warned, text)+". "+advice(chart, text))
	}
	return c.setConditions(ctx, chart, map[helmv1.HelmChartConditionType]string{
		deployed: success, helmv1.HelmChartFailed: failure, waiting: "", warned: strings.Join(warnings, "\n"),
	})
}

// Released reports whether the release of a HelmChart is as that says now. The error says why its last run has failed, and quotes no value.
func (c *Controller) Released(ctx context.Context, o *unstructured.Unstructured) (bool, error) {
	chart := &helmv1.HelmChart{}
	if runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, chart) != nil {
		return false, errors.New("spec.timeout is no duration")
	}
	if unmanaged(chart) {
		return true, nil
	}
	if next, err := c.plan(ctx, chart); err != nil || next.do == nil && next.problem == nil && message(chart, deployed) != "" {
		return err == nil, nil // the next look may fare better
	}
	if text := message(chart, helmv1.HelmChartFailed); text != "" {
		return false, errors.New(summary(helmv1.HelmChartFailed, text))
	}
	return false, nil
}

// advice returns the remedy for an error or a warning of a chart.
func advice(chart *helmv1.HelmChart, text string) string {
	if podsecurity.Mentioned(text) {
		return podsecurity.Advice(targetNamespace(chart))
	}
	return diagnosis.Describe("helmchart", chart.Namespace, chart.Name)
}

func (c *Controller) setWaiting(ctx context.Context, chart *helmv1.HelmChart, what string) error {
	return c.setConditions(ctx, chart, map[helmv1.HelmChartConditionType]string{waiting: "Helm waits for " + what})
}

// followWaiting keeps saying what a run waits for, until stop is called. A run that ends soon says nothing.
func (c *Controller) followWaiting(ctx context.Context, r *release) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() {
		for retry.Pause(ctx, waitInterval) == nil {
			what, err := r.waitsFor(ctx)
			before := message(r.chart, waiting)
			if err != nil || c.setWaiting(ctx, r.chart, what) != nil {
				continue // the run itself reports a failure
			}
			if now := message(r.chart, waiting); now != before {
				c.events.Event(r.chart, corev1.EventTypeNormal, string(waiting), now)
			}
		}
	})
	return func() { cancel(); following.Wait() }
}

// reviewWarnings ends the warnings of a finished chart that the label of its namespace has made obsolete.
func (c *Controller) reviewWarnings(ctx context.Context, chart *helmv1.HelmChart) error {
	left := slices.DeleteFunc(strings.Split(message(chart, warned), "\n"), func(text string) bool {
		return podsecurity.Remedied(ctx, c.Client, targetNamespace(chart), text)
	})
	return c.setConditions(ctx, chart, map[helmv1.HelmChartConditionType]string{waiting: "", warned: strings.Join(left, "\n")})
}

// reportIgnored writes the values without effect into a HelmChartConfig. before is what it says now.
func (c *Controller) reportIgnored(ctx context.Context, config *helmv1.HelmChartConfig, before string, ignored []string) error {
	text := nodeevent.Cut(strings.Join(ignored, "; "))
	if config.Name == "" || text == before {
		return nil
	}
	if text != "" {
		c.events.Event(config, corev1.EventTypeWarning, "IgnoredValues", "These values have no effect: "+text)
	}
	return c.patch(ctx, Configs, config, fields{"status": fields{"ignored": text}}, "status")
}

// unusedFields returns a warning for each field that is about k3s's Job.
func unusedFields(spec helmv1.HelmChartSpec) (warnings []string) {
	for _, field := range []struct {
		name string
		set  bool
	}{
		{"jobImage", spec.JobImage != ""},
		{"podSecurityContext", spec.PodSecurityContext != nil},
		{"securityContext", spec.SecurityContext != nil},
		{"backOffLimit", spec.BackOffLimit != nil},
	} {
		if field.set {
			warnings = append(warnings, "spec."+field.name+" has no effect, because Helm runs on the server and not in a Job")
		}
	}
	return warnings
}

// summary returns what viewers may read of a failure or a warning. Helm quotes values, also those of valuesSecrets, so its own words stay in
// the HelmChart's conditions.
func summary(kind helmv1.HelmChartConditionType, text string) string {
	if kind == warned {
		return problem.WithCause("the installation has a warning", text)
	}
	return problem.WithCause("the installation has failed", text)
}

// Diagnose returns the charts that have failed, that wait or have warnings, and the values that are ignored.
func Diagnose(ctx context.Context, d dynamic.Interface) problem.List {
	charts, err := list(ctx, d)
	found := diagnosis.Failed("HelmCharts", err)
	for _, chart := range charts {
		found = append(found, problemsOf(chart)...)
	}
	return append(found, diagnoseConfigs(ctx, d)...)
}

func problemsOf(chart *helmv1.HelmChart) (found problem.List) {
	object := "HelmChart " + chart.Namespace + "/" + chart.Name
	if text := message(chart, helmv1.HelmChartFailed); text != "" {
		found = append(found, problem.ChartFailed.New(object, "%s", summary(helmv1.HelmChartFailed, text)).WithRemedy("%s", advice(chart, text)))
	}
	if text := message(chart, waiting); text != "" {
		found = append(found, problem.ChartWaiting.New(object, "%s", text).WithRemedy("%s", advice(chart, text)))
	}
	for text := range strings.Lines(message(chart, warned)) {
		found = append(found, problem.ChartWarning.New(object, "%s", summary(warned, text)).WithRemedy("%s", advice(chart, text)))
	}
	return slices.Compact(found)
}

func diagnoseConfigs(ctx context.Context, d dynamic.Interface) (found problem.List) {
	configs, err := d.Resource(Configs).List(ctx, metav1.ListOptions{})
	if apierrors.IsNotFound(err) {
		return found
	} else if err != nil {
		return diagnosis.Failed("HelmChartConfigs", err)
	}
	for _, config := range configs.Items {
		if ignored, _, _ := unstructured.NestedString(config.Object, "status", "ignored"); ignored != "" {
			object := "HelmChartConfig " + config.GetNamespace() + "/" + config.GetName()
			found = append(found, problem.AddonSettingIgnored.New(object, "these values have no effect: %s", ignored).WithRemedy("See `cairnctl help ingress`."))
		}
	}
	return found
}
