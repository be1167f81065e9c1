package runner

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestVMNetworkPolicy needs the image's kernel: that of the build machine may have no queues.
func TestVMNetworkPolicy(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "pkg/kube/battery/netpol", "kernel-config")
	s := newShopMachine(t, "")
	if err := s.cluster.DeployHello(within(t, bootLimit), s.image); err != nil {
		t.Fatal(err)
	}
	if err := FetchPage(within(t, bootLimit), s.Page()); err != nil {
		t.Fatal(err)
	}
	const (
		policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %[1]s}, spec: {podSelector: {matchLabels: {app: %[1]s}}, %s}}"
		// A client asks from its first instruction on, and then logs each outcome that differs from the one before.
		client = `{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {containers: [{name: c, image: %q, command: [/bin/busybox, sh, -c,
  'while :; do now=blocked; timeout 5 nc %s </dev/null && now=open; [ $now = "$was" ] || echo $now; was=$now; sleep 1; done']}]}}`
		queued = "awk '{print $8}' /proc/net/netfilter/nfnetlink_queue"
		log    = "awk '/stdout/ {print $4}' /var/log/pods/default_%s_*/c/0.log | xargs"
	)
	does(t, s, "kubectl apply -f -", "# policies\n"+fmt.Sprintf(policy, helloName, "ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]"),
		fmt.Sprintf(policy, "prisoner", "policyTypes: [Egress]"))
	shows(t, s, queued, `^\d+$`)
	does(t, s, "kubectl apply -f -", "# pods\n"+fmt.Sprintf(client, "friend", s.image, "hello 80"), fmt.Sprintf(client, "stranger", s.image, "hello 80"),
		fmt.Sprintf(client, "prisoner", s.image, "10.42.0.1 22"))
	shows(t, s, fmt.Sprintf(log, "friend"), "open$")
	shows(t, s, inPod("prisoner", "nslookup hello.default.svc.cluster.local"), `Name:\s+hello`)

	// Without CONFIG_NETFILTER_NETLINK_GLUE_CT every packet would be queued, not only the first ones.
	before, _ := strconv.Atoi(does(t, s, queued))
	does(t, s, inPod("friend", `(echo GET / HTTP/1.0; for i in $(seq 600); do echo "X: y"; usleep 5000; done; echo) | nc hello 80 | grep "200 OK"`))
	if after, _ := strconv.Atoi(does(t, s, queued)); after <= before || after > before+400 {
		t.Errorf("the count of queued packets went from %d to %d during a connection of 1200", before, after)
	}

	from := s.Console().Len()
	does(t, s, "cairnctl restart node")
	s.says(t, "node ready", from, bootLimit)
	shows(t, s, inPod("friend", "timeout 5 wget -qO- hello"), helloText)
	for _, pod := range []string{"stranger", "prisoner"} {
		if got := does(t, s, fmt.Sprintf(log, pod)); got != "blocked" {
			t.Errorf("%s was %q; want blocked all the time", pod, got)
		}
	}
	does(t, s, "kubectl delete networkpolicies --all")
	shows(t, s, fmt.Sprintf(log+";"+log, "stranger", "prisoner"), "open\n.*open$")
}
