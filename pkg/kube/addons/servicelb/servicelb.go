// Package servicelb publishes Services of type LoadBalancer on the addresses of nodes, by the rules of k3s's ServiceLB. It only
// writes the addresses into a Service's status; kube-proxy then passes on what arrives there. Package servicenet adds the
// other addresses of those nodes.
package servicelb

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/cairn-os/cairn/pkg/kube/addons/event"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// published is the condition that says where a Service is published, or why not. It also marks the addresses as ours.
const published = "cairn-os.io/Published"

// holds is the condition whose message lists the ports that no other Service can take from this one.
const holds = "cairn-os.io/HoldsPorts"

// Controller keeps the status of Services.
type Controller struct {
	services, nodes, pods, slices cache.SharedIndexInformer
	virtualIP                     netip.Addr
	inside                        []netip.Prefix
}

// New returns a controller that uses informers of shared; start them afterwards. If virtualIP is valid, Services get it, too. They get no
// address of inside, the networks of pods and Services.
func New(shared informers.SharedInformerFactory, virtualIP netip.Addr, inside []netip.Prefix) *Controller {
	core := shared.Core().V1()
	return &Controller{
		core.Services().Informer(), core.Nodes().Informer(), core.Pods().Informer(), shared.Discovery().V1().EndpointSlices().Informer(),
		virtualIP, inside,
	}
}

// Run works until ctx ends or a write fails.
func (c *Controller) Run(ctx context.Context, client kubernetes.Interface) error {
	events := event.NewRecorder(ctx, client, "servicelb")
	changed, err := changes.Follow(ctx, c.services, c.nodes, c.pods, c.slices)
	for err == nil && changed.Wait(ctx, time.Hour) {
		now := cluster{
			changes.List[corev1.Service](c.services), changes.List[corev1.Node](c.nodes), changes.List[corev1.Pod](c.pods),
			changes.List[discoveryv1.EndpointSlice](c.slices), c.virtualIP, c.inside,
		}
		plan := now.plan()
		for _, s := range now.services {
			var problem error
			if waitsForK3s(s) { // another finalizer may keep a Service for ever, and its editor can still change its ports
				problem = release(ctx, client, s)
			} else if o, ours := plan[s]; ours {
				problem = write(ctx, client, events, s, o)
			} else {
				problem = withdraw(ctx, client, s)
			}
			if !apierrors.IsConflict(problem) && !apierrors.IsNotFound(problem) { // the informer brings that change
				err = errors.Join(err, problem)
			}
		}
		_ = retry.Pause(ctx, 500*time.Millisecond) // many pods change at once; Wait sees the end of ctx
	}
	return err
}

// Diagnose returns the Services that are not published. It works on every server.
func (c *Controller) Diagnose() (found problem.List) {
	for _, s := range changes.List[corev1.Service](c.services) {
		if condition := meta.FindStatusCondition(s.Status.Conditions, published); condition != nil && condition.Status == metav1.ConditionFalse {
			found = append(found, problem.ServiceNotPublished.New("Service "+s.Namespace+"/"+s.Name, "%s", condition.Message).From(condition.LastTransitionTime.Time))
		}
	}
	slices.SortFunc(found, func(a, b problem.Problem) int { return strings.Compare(a.Object, b.Object) })
	return found
}

// Withdraw takes back all addresses that Run gave.
func (c *Controller) Withdraw(ctx context.Context, client kubernetes.Interface) error {
	_, err := changes.Follow(ctx, c.services)
	for _, s := range changes.List[corev1.Service](c.services) {
		err = errors.Join(err, withdraw(ctx, client, s))
	}
	return err
}

// k3sFinalizer is on the Services that k3s has published before a takeover.
const k3sFinalizer = "service.kubernetes.io/load-balancer-cleanup"

// waitsForK3s reports whether a Service of ours was deleted, and has that finalizer.
func waitsForK3s(s *corev1.Service) bool {
	ours := meta.FindStatusCondition(s.Status.Conditions, published) != nil
	return ours && s.DeletionTimestamp != nil && slices.Contains(s.Finalizers, k3sFinalizer)
}

// release removes k3sFinalizer.
func release(ctx context.Context, client kubernetes.Interface, s *corev1.Service) error {
	s = s.DeepCopy()
	s.Finalizers = slices.DeleteFunc(s.Finalizers, func(f string) bool { return f == k3sFinalizer })
	_, err := client.CoreV1().Services(s.Namespace).Update(ctx, s, metav1.UpdateOptions{})
	return err
}

func withdraw(ctx context.Context, client kubernetes.Interface, s *corev1.Service) error {
	if meta.FindStatusCondition(s.Status.Conditions, published) == nil {
		return nil
	}
	s = s.DeepCopy()
	meta.RemoveStatusCondition(&s.Status.Conditions, published)
	meta.RemoveStatusCondition(&s.Status.Conditions, holds)
	s.Status.LoadBalancer.Ingress = nil
	_, err := client.CoreV1().Services(s.Namespace).UpdateStatus(ctx, s, metav1.UpdateOptions{})
	return err
}

func write(ctx context.Context, client kubernetes.Interface, events record.EventRecorder, old *corev1.Service, o outcome) error {
	s := old.DeepCopy()
	s.Status.LoadBalancer.Ingress = nil
	for _, a := range o.addresses {
		s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: a, IPMode: new(corev1.LoadBalancerIPModeVIP)})
	}
	kind := corev1.EventTypeNormal
	c := metav1.Condition{Type: published, Status: metav1.ConditionTrue, Reason: "Published", Message: "Published on " + strings.Join(o.addresses, ", ")}
	if wish := s.Spec.LoadBalancerIP; o.problem != "" {
		kind, c.Status, c.Reason, c.Message = corev1.EventTypeWarning, metav1.ConditionFalse, "NotPublished", "Not published: "+o.problem
	} else if wish != "" && !slices.Contains(o.addresses, wish) {
		kind = corev1.EventTypeWarning
		c.Message += fmt.Sprintf(", but not on its loadBalancerIP %s: that is neither a node's address nor cairn.cluster.virtual_ip", wish)
	}
	meta.SetStatusCondition(&s.Status.Conditions, c)
	if len(o.held) > 0 {
		meta.SetStatusCondition(&s.Status.Conditions, metav1.Condition{Type: holds, Status: metav1.ConditionTrue, Reason: "Held", Message: strings.Join(o.held, " ")})
	} else {
		meta.RemoveStatusCondition(&s.Status.Conditions, holds)
	}
	if equality.Semantic.DeepEqual(s.Status, old.Status) {
		return nil
	}
	if len(o.addresses) == 0 { // without a version, because an editor could keep the addresses by changing the Service all the time
		s.ResourceVersion = ""
	}
	if _, err := client.CoreV1().Services(s.Namespace).UpdateStatus(ctx, s, metav1.UpdateOptions{}); err != nil {
		return err
	}
	events.Event(s, kind, c.Reason, c.Message)
	return nil
}
