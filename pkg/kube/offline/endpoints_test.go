package offline

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// shopWith returns node 3's record of one Service with a pod on each of the given nodes. The node "1" has the address 192.0.2.1, and the
// pod web-1 at 10.0.0.1. Only the nodes of ready are Ready.
func shopWith(t *testing.T, onNodes, ready string, changes ...func(*discoveryv1.Endpoint)) record {
	t.Helper()
	slice := &discoveryv1.EndpointSlice{ObjectMeta: meta("web-x")}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: "web"}
	var all, running []object
	for _, node := range strings.Fields(onNodes) {
		p := &corev1.Pod{ObjectMeta: meta("web-" + node), Spec: corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIPs: []corev1.PodIP{{IP: "10.0.0." + node}},
		}}
		p.Labels = map[string]string{"app": "web"}
		e := discoveryv1.Endpoint{Addresses: []string{"10.0.0." + node}, NodeName: &node, TargetRef: &corev1.ObjectReference{Name: p.Name}}
		for _, change := range changes {
			change(&e)
		}
		slice.Endpoints, running = append(slice.Endpoints, e), append(running, p)
	}
	for _, name := range []string{"1", "2", "3"} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2." + name}}
		if strings.Contains(ready, name) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		}
		all = append(all, n)
	}
	r := knowing(t, record{Node: "3"}, query{Resource: nodes}, all...)
	return knowing(t, knowing(t, r, query{Resource: endpointSlices}, slice), query{Resource: pods}, running...)
}

// served returns the nodes whose pods get requests if the given pods and nodes answer.
func served(r record, alivePods, aliveNodes string) string {
	alive := sets.New[netip.Addr]()
	for network, names := range map[string]string{"10.0.0.": alivePods, "192.0.2.": aliveNodes} {
		for _, name := range strings.Fields(names) {
			alive.Insert(netip.MustParseAddr(network + name))
		}
	}
	var found []string
	for _, s := range decoded[discoveryv1.EndpointSlice](withLiveEndpoints(r, alive), query{Resource: endpointSlices}) {
		for _, e := range s.Endpoints {
			if *e.Conditions.Ready {
				found = append(found, *e.NodeName)
			}
		}
	}
	slices.Sort(found)
	return strings.Join(found, " ")
}

func TestLiveEndpoints(t *testing.T) {
	notReady := func(nodes string) func(*discoveryv1.Endpoint) {
		return func(e *discoveryv1.Endpoint) { e.Conditions.Ready = new(!strings.Contains(nodes, *e.NodeName)) }
	}
	terminating := func(e *discoveryv1.Endpoint) { e.Conditions.Ready, e.Conditions.Terminating = new(false), new(true) }
	byName := func(e *discoveryv1.Endpoint) { e.Hostname = &e.TargetRef.Name }
	sameName := func(e *discoveryv1.Endpoint) { e.TargetRef.Name = "web-0" }
	policy := func(r record, app string, kind networkingv1.PolicyType) record {
		return knowing(t, r, query{Resource: policies}, &networkingv1.NetworkPolicy{ObjectMeta: meta("p"), Spec: networkingv1.NetworkPolicySpec{
			PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, PolicyTypes: []networkingv1.PolicyType{kind},
		}})
	}
	isolating := func(r record) record { return policy(r, "web", networkingv1.PolicyTypeIngress) }
	local := func(r record) record {
		return knowing(t, r, query{Resource: services}, &corev1.Service{
			ObjectMeta: meta("web"), Spec: corev1.ServiceSpec{InternalTrafficPolicy: new(corev1.ServiceInternalTrafficPolicyLocal)},
		})
	}
	all, others := shopWith(t, "1 2 3", "1 2 3"), shopWith(t, "1 2", "1 2 3")
	twoOff := withAbsent(shopWith(t, "3", "3"), withAbsent(shopWith(t, "2 3", "2 3"), all))
	onlyOff := withAbsent(shopWith(t, "", "3"), others)
	for _, c := range []struct {
		name              string
		record            record
		pods, nodes, want string
	}{
		{"all answer", all, "1 2 3", "1 2 3", "1 2 3"},
		{"a machine is dead", all, "2 3", "2 3", "2 3"},
		{"a pod waits for a server", all, "2 3", "1 2 3", "2 3"},
		{"nothing answers", all, "", "", "1 2 3"},

		{"machines that were off are back", onlyOff, "1 2", "1 2", "1 2"},
		{"they are still off", onlyOff, "", "", ""},
		{"the pods that the cluster counted come first", twoOff, "1 2 3", "1 2 3", "3"},
		{"those are gone", twoOff, "1 2", "1 2 3", "1 2"},
		{"one came back without its pod", withAbsent(shopWith(t, "3", "1 3"), twoOff), "1 2", "1 2", "2"},
		{"the Service is deleted", withAbsent(knowing(t, twoOff, query{Resource: endpointSlices}), twoOff), "1 2 3", "1 2 3", ""},
		{"each pod has a name", withAbsent(shopWith(t, "3", "3", byName), shopWith(t, "1 2 3", "1 2 3", byName)), "1 3", "1 3", "1 3"},
		{"a StatefulSet's pod has moved", withAbsent(shopWith(t, "2", "2 3", sameName), shopWith(t, "1", "1 2 3", sameName)), "1", "1", "2"},
		{"the pod was not ready before its node", withAbsent(shopWith(t, "", "3"), shopWith(t, "1", "1 3", notReady("1"))), "1", "1", "1"},

		{"one is not ready", shopWith(t, "1 2", "1 2 3", notReady("1")), "1 2", "1 2", "2"},
		{"none was ready yet", shopWith(t, "1 2", "1 2 3", notReady("1 2")), "1", "1", "1"},
		{"the own one was not, and no other may serve", local(shopWith(t, "1 3", "1 2 3", notReady("3"))), "1 3", "1 3", "1 3"},
		{"one is terminating", shopWith(t, "1", "1 2 3", terminating), "1", "1", ""},

		{"a policy drops pings, and a machine is dead", isolating(others), "", "2", "2"},
		{"a policy drops pings, and a machine is back", isolating(onlyOff), "", "1", "1"},
		{"a policy drops pings to pods with names", isolating(shopWith(t, "1 2 3", "1 2 3", byName)), "3", "1 3", "1 3"},
		{"a policy of other pods", policy(onlyOff, "other", networkingv1.PolicyTypeIngress), "", "1", ""},
		{"a policy of egress", policy(onlyOff, "web", networkingv1.PolicyTypeEgress), "", "1", ""},
	} {
		if got := served(c.record, c.pods, c.nodes); got != c.want {
			t.Errorf("%s: requests go to %q; want %q", c.name, got, c.want)
		}
	}
	if again := withAbsent(shopWith(t, "3", "3"), twoOff); !again.sameAs(twoOff) {
		t.Errorf("the record changes though the cluster does not: %s, then %s", twoOff.Lists, again.Lists)
	}
}

func TestPoliciesKnowAbsentPods(t *testing.T) {
	all := shopWith(t, "1 2 3", "1 2 3")
	deleted := withAbsent(shopWith(t, "2", "2"), all)
	for _, c := range []struct {
		name   string
		record record
		want   []string
	}{
		{"a machine has died", withAbsent(shopWith(t, "1 2 3", "2 3"), all), []string{"web-2", "web-3", "uid-web-1-Absent"}},
		{"its pods are deleted, and this node's too", deleted, []string{"web-2", "uid-web-1-Absent"}},
		{"it is back", withAbsent(shopWith(t, "2", "1 2"), deleted), []string{"web-2"}},
	} {
		var got []string
		for _, p := range decoded[corev1.Pod](c.record, query{Resource: pods}) {
			got = append(got, p.Name)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: policies know %q; want %q", c.name, got, c.want)
		}
	}
}
