package offline

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// shopWith returns a record of one Service with a pod on each of the given nodes. The node "1" has the pod 10.0.0.1. Only those of ready
// are Ready.
func shopWith(t *testing.T, onNodes, ready string) record {
	t.Helper()
	slice := &discoveryv1.EndpointSlice{ObjectMeta: meta("web-x")}
	for _, node := range strings.Fields(onNodes) {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{"10.0.0." + node}, NodeName: &node})
	}
	var all []object
	for _, name := range []string{"1", "2", "3"} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if strings.Contains(ready, name) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		}
		all = append(all, n)
	}
	return knowing(t, knowing(t, till, query{Resource: nodes}, all...), query{Resource: endpointSlices}, slice)
}

// served returns the nodes whose pods get requests if those of alive answer.
func served(r record, alive string) string {
	var found []string
	live := withLiveEndpoints(r, func(a netip.Addr) bool { return strings.Contains(alive, strings.TrimPrefix(a.String(), "10.0.0.")) })
	for _, s := range decoded[discoveryv1.EndpointSlice](live, query{Resource: endpointSlices}) {
		for _, e := range s.Endpoints {
			found = append(found, *e.NodeName)
		}
	}
	slices.Sort(found)
	return strings.Join(found, " ")
}

func TestLiveEndpoints(t *testing.T) {
	all := shopWith(t, "1 2 3", "1 2 3")
	oneOff := withAbsentEndpoints(shopWith(t, "2 3", "2 3"), all)
	twoOff := withAbsentEndpoints(shopWith(t, "3", "3"), oneOff)
	for _, c := range []struct {
		name        string
		record      record
		alive, want string
	}{
		{"all answer", all, "1 2 3", "1 2 3"},
		{"a machine is dead", all, "2 3", "2 3"},
		{"a policy drops ICMP", all, "", "1 2 3"},
		{"machines that were switched off are back", twoOff, "1 2 3", "1 2 3"},
		{"they are still off", twoOff, "3", "3"},
		{"they are off, and a policy drops ICMP", twoOff, "", "3"},
		{"one came back without its pod", withAbsentEndpoints(shopWith(t, "3", "1 3"), twoOff), "1 2 3", "2 3"},
		{"the Service is deleted", withAbsentEndpoints(knowing(t, twoOff, query{Resource: endpointSlices}), twoOff), "1 2 3", ""},
	} {
		if got := served(c.record, c.alive); got != c.want {
			t.Errorf("%s: requests go to %q; want %q", c.name, got, c.want)
		}
	}
	if again := withAbsentEndpoints(shopWith(t, "3", "3"), twoOff); !again.sameAs(twoOff) {
		t.Errorf("the record changes though the cluster does not: %s, then %s", twoOff.Lists, again.Lists)
	}
}
