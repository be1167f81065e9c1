package hub

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/problem"
)

// reportServices names the load balancers that want the hub's port, until ctx ends. Package servicenet keeps that port from them on
// this machine, and their status cannot say so.
func (h *Hub) reportServices(ctx context.Context, port int) {
	services := coreinformers.NewFilteredServiceInformer(h.client, metav1.NamespaceAll, 0, nil, func(o *metav1.ListOptions) {
		o.FieldSelector = "spec.type=" + string(corev1.ServiceTypeLoadBalancer)
	})
	changed, err := changes.Start(ctx, services) // it fails only with ctx
	for err == nil && changed.Wait(ctx, time.Hour) {
		var found problem.List
		for _, s := range changes.List[corev1.Service](services) {
			wants := slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool { return int(p.Port) == port && p.Protocol == corev1.ProtocolTCP })
			if wants && s.Spec.LoadBalancerClass == nil {
				found = append(found, problem.HubHasPort.New("Service "+s.Namespace+"/"+s.Name, "on this machine's addresses, port %d leads to the hub", port))
			}
		}
		slices.SortFunc(found, func(a, b problem.Problem) int { return strings.Compare(a.Object, b.Object) })
		h.board.Set("hub port", found...)
	}
}
