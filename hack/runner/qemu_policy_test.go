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
	s := newShopMachine(t, 3, "")
	const (
		policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %[1]s}, spec: {podSelector: {matchLabels: {app: %[1]s}}, %s}}"
		// A client asks from its first instruction on, and then logs each outcome that differs from the one before.
		client = `{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {containers: [{name: c, image: %q, command: [/bin/busybox, sh, -c,
  'while :; do now=blocked; timeout 5 nc %s </dev/null >/dev/null && now=open; [ $now = "$was" ] || echo $now; was=$now; sleep 1; done']}]}}`
		queued = "awk '{print $8}' /proc/net/netfilter/nfnetlink_queue"
		log    = "awk '/stdout/ {print $4}' /var/log/pods/default_%s_*/c/0.log | xargs"
	)
	s.says(t, "control ready", 0, bootLimit)
	does(t, s, "kubectl apply --validate=false -f -",
		"apiVersion: v1\nkind: Service\nmetadata: {name: hello}\nspec: {selector: {app: hello}, ports: [{port: 80, targetPort: 8080}]}",
		fmt.Sprintf(policy, helloName, "ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]"),
		fmt.Sprintf(policy, "prisoner", "policyTypes: [Egress]"))
	for _, name := range []string{helloName, "friend"} {
		if err := s.cluster.createPod(within(t, bootLimit), name, s.image); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.cluster.WaitPod(within(t, bootLimit), helloName); err != nil {
		t.Fatal(err)
	}
	shows(t, s, queued, `^\d+$`)
	shows(t, s, inPod("friend", "timeout 20 wget -qO- hello"), helloText)

	// Without CONFIG_NETFILTER_NETLINK_GLUE_CT every packet would be queued, not only the first ones.
	before, _ := strconv.Atoi(does(t, s, queued))
	shows(t, s, inPod("friend", `(echo GET / HTTP/1.0; sleep 2; for i in $(seq 40); do echo "X: y"; usleep 50000; done; echo) | nc hello 80`), "200 OK")
	after, _ := strconv.Atoi(does(t, s, queued))
	if t.Logf("%d of some 80 packets were queued", after-before); after <= before || after > before+20 {
		t.Error("want only the first ones")
	}

	does(t, s, "kubectl apply --validate=false -f -", "# pods\n"+fmt.Sprintf(client, "stranger", s.image, "hello 80"),
		fmt.Sprintf(client, "prisoner", s.image, "10.42.0.1 22"))
	shows(t, s, inPod("prisoner", "nslookup hello.default.svc.cluster.local"), `Name:\s+hello`)
	from := s.Console().Len()
	does(t, s, "cairnctl restart node")
	s.says(t, "node ready", from, bootLimit)
	shows(t, s, inPod("friend", "timeout 20 wget -qO- hello"), helloText)
	for _, pod := range []string{"stranger", "prisoner"} {
		if got := does(t, s, fmt.Sprintf(log, pod)); got != "blocked" {
			t.Errorf("%s was %q; want blocked all the time", pod, got)
		}
	}
	does(t, s, "kubectl delete networkpolicies --all")
	shows(t, s, fmt.Sprintf(log+";"+log, "stranger", "prisoner"), "open\n.*open$")
}
