package runner

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// oddShop is a server behind a router that forwards ports to it, with a second card and no gateway, and an agent with a static pod.
type oddShop struct {
	*fleet
	router      *router
	hub         *Native
	tills       device // on the server's second card
	server, set fleetSpec
}

// TestNativeOddNetwork reaches Services and names by other ways than the node's one address and its uplink.
func TestNativeOddNetwork(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	hub, till := first("hub", "10.88.0.21"), agent("till", "10.88.0.22", "https://10.88.1.21:6443")
	hub.config = strings.Replace(hub.config, "{", "{cluster: {flannel: vxlan, external_ip: [203.0.113.7]}, ", 1)
	hub.dhcp, till.dhcp = true, true
	till.files = map[string][]byte{"/var/lib/cairn/pod-manifests/till.yaml": []byte(
		"---\n" + `{apiVersion: v1, kind: Pod, metadata: {name: scanner, namespace: kube-system}, spec: {containers: [{name: scanner, image: "cairn.local/hello:1"}]}}`)}
	hub.files = map[string][]byte{"/var/data/resolve": muslProgram(t, "resolve"), "/var/data/answer": muslProgram(t, "answer")}
	s := &oddShop{router: newRouter(t), server: hub, set: till}
	s.fleet = newFleet(t, hub, till)
	s.router.serve(1, hub, till)
	s.startAll()
	s.hub = s.machine("hub")
	shows(t, s.hub, "kubectl get nodes | grep -c ' Ready '", "^2$")
	does(t, s.hub, "chmod 755 /data/* && kubectl apply -f -", webManifest("hub"))
	s.tills = plugDevice(t, "tills", s.hub.PID(), "192.168.50.2/24")
	does(t, s.hub, "ip address add 192.168.50.1/24 dev tills && ip link set tills mtu 1400 up")

	t.Run("every address", s.testAddresses)
	t.Run("UDP to a new pod", s.testUDP)
	t.Run("narrow uplink", s.testMTU)
	t.Run("slow reader", s.testSlowReader)
	t.Run("blocked pod network", s.testBlocked)
	t.Run("no gateway", func(t *testing.T) {
		does(t, s.hub, "ip route delete default")
		shows(t, s.hub, "wget -qO- -T3 $(kubectl get service web -o jsonpath={.spec.clusterIP}):8080", HelloText)
	})
	t.Run("names without the router", s.testNames)
	t.Run("agent without its server", s.testAlone)
}

// toolPod returns a pod of the server in kube-system that sees the machine's /data, and runs a command.
func toolPod(name, labels, command string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: kube-system, labels: {%s}}, spec: {nodeName: hub, terminationGracePeriodSeconds: 1,
  containers: [{name: c, image: "cairn.local/hello:1", command: [%s], volumeMounts: [{name: data, mountPath: /data}]}], volumes: [{name: data, hostPath: {path: /data}}]}}`,
		name, labels, command)
}

// muslProgram returns a program of testdata/musl as Alpine would build it.
func muslProgram(t *testing.T, name string) []byte {
	musl, program := debianFiles(t, "musl-dev"), filepath.Join(t.TempDir(), name)
	lib := musl + "/usr/lib/x86_64-linux-musl/"
	gcc := exec.Command("gcc", "-static", "-nostdinc", "-nostdlib", "-isystem", musl+"/usr/include/x86_64-linux-musl", "-o", program,
		lib+"crt1.o", lib+"crti.o", "testdata/musl/"+name+".c", lib+"libc.a", "-lgcc", lib+"crtn.o")
	if out, err := gcc.CombinedOutput(); err != nil {
		t.Fatalf("gcc: %v\n%s", err, out)
	}
	text, err := os.ReadFile(program)
	must(t, err)
	return text
}

func (s *oddShop) testAddresses(t *testing.T) {
	shows(t, s.hub, "kubectl get service web", ` 10\.88\.1\.21,10\.88\.1\.22,203\.0\.113\.7 `)
	s.router.serves(t, "10.88.1.21:8080", "10.88.1.22:8080", "10.88.1.21:32000")
	s.tills.serves(t, "192.168.50.1:8080", "192.168.50.1:32000")
	for _, m := range []*Native{s.hub, s.machine("till")} { // the second one has no pod of the Service
		for _, address := range []string{"127.0.0.1:8080", "localhost:32000", "$(hostname):8080"} {
			shows(t, m, "wget -qO- -T3 "+address, HelloText)
		}
	}
	shows(t, s.hub, inPod("deploy/web", "wget -qO- -T3 192.168.50.1:8080"), HelloText)

	does(t, s.hub, `kubectl patch service web -p '{"spec": {"externalTrafficPolicy": "Local"}}'`)
	must(t, poll(within(t, time.Minute), "the pod sees the till's address", func(ctx context.Context) (bool, error) {
		_, err := s.tills.fetch(ctx, "http://192.168.50.1:8080")
		return strings.Contains(does(t, s.hub, "kubectl logs deploy/web --tail 1"), "192.168.50.2"), err
	}))
	does(t, s.hub, `kubectl patch service web -p '{"spec": {"externalTrafficPolicy": "Cluster", "loadBalancerSourceRanges": ["10.88.1.0/24"]}}'`)
	must(t, poll(within(t, time.Minute), "the till is kept out", func(ctx context.Context) (bool, error) {
		_, err := s.tills.fetch(ctx, "http://192.168.50.1:8080")
		return err != nil, nil
	}))
	s.router.serves(t, "10.88.1.21:8080")

	// CVE-2020-8558: a neighbour must not reach what listens on 127.0.0.1.
	s.tills.sh("echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet; ip link set lo down; ip address flush dev lo; ip route add 127.0.0.1 via 192.168.50.1")
	if text, err := s.tills.fetch(t.Context(), "http://127.0.0.1:10248/healthz"); err == nil {
		t.Errorf("a neighbour reaches the kubelet on 127.0.0.1: %s", text)
	}
}

// testUDP is a device that sends from one port for ever, as phones and syslog do.
func (s *oddShop) testUDP(t *testing.T) {
	const kubectl = "kubectl -n kube-system "
	does(t, s.hub, "kubectl apply -f -", toolPod("old", "app: names", "/data/answer, old"))
	does(t, s.hub, kubectl+"expose pod old --name names --type LoadBalancer --protocol UDP --port 53 --target-port 5300")
	conn, err := s.tills.dial(t.Context(), "udp", "192.168.50.1:53")
	must(t, err)
	defer conn.Close()
	answers := func(name string) {
		must(t, poll(within(t, 2*time.Minute), "the pod "+name+" answers", func(context.Context) (bool, error) {
			must(t, conn.SetDeadline(time.Now().Add(time.Second)))
			_, _ = conn.Write([]byte("who?")) // it fails after a refusal
			answer := make([]byte, 64)
			n, err := conn.Read(answer)
			return string(answer[:n]) == name, err
		}))
	}
	answers("old")
	does(t, s.hub, "kubectl apply -f -", toolPod("new", "app: names", "/data/answer, new"))
	does(t, s.hub, kubectl+"wait pod/new --for condition=Ready && "+kubectl+"delete pod old --wait=false")
	answers("new")
	does(t, s.hub, kubectl+"delete --wait=false pod/new service/names")
}

// testMTU downloads through a link whose far end believes in larger packets than the link carries.
func (s *oddShop) testMTU(t *testing.T) {
	var l net.Listener
	must(t, s.tills.Do(func() (err error) { l, err = net.Listen("tcp4", ":80"); return err }))
	defer l.Close()
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20)) })) // it ends with l
	s.tills.sh("ip link set eth0 gso_max_segs 1")
	if got := does(t, s.hub, inPod("deploy/web", "wget -qO- -T10 192.168.50.2 | wc -c")); got != "1048576" {
		t.Errorf("the pod got %s bytes; want 1048576", got)
	}
}

// testSlowReader reads the output of commands on the agent so slowly that they end several pings before the reader does.
func (s *oddShop) testSlowReader(t *testing.T) {
	const (
		command = "/bin/busybox head -c 8388608 /dev/zero"
		exec    = "kubectl -n kube-system exec scanner-till -- " + command
		slowly  = " | (for i in $(seq 16); do dd bs=4k count=128 iflag=fullblock 2>/dev/null; sleep 1; done; cat) | wc -c"
	)
	shows(t, s.hub, "kubectl -n kube-system get pod scanner-till", "Running")
	for name, c := range map[string]struct {
		on   *Native
		line string
	}{
		"WebSocket": {s.hub, exec},
		"SPDY":      {s.hub, "KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false " + exec},
		"crictl":    {s.machine("till"), "crictl exec $(crictl ps -q --name scanner) " + command},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := does(t, c.on, c.line+slowly); got != "8388608" {
				t.Errorf("the reader got %s bytes; want 8388608", got)
			}
		})
	}
}

// testBlocked drops VXLAN between two Ready nodes, as a firewall did in k3s's issue 1719.
func (s *oddShop) testBlocked(t *testing.T) {
	till := s.machine("till")
	does(t, till, "nft 'add table ip blocked; add chain ip blocked in { type filter hook input priority -5; }; add rule ip blocked in udp dport 8472 drop'")
	showsProblem(t, s.hub, problem.PodNetworkCut, "^Node till: .*10.88.1.22.* 8472/udp")
	showsProblem(t, till, problem.PodNetworkCut, "^Node hub: .*10.88.1.21")
	does(t, till, "nft delete table ip blocked")
	showsHealthy(t, s.hub)
}

func (s *oddShop) testNames(t *testing.T) {
	does(t, s.hub, "kubectl apply -f -", toolPod("musl", "", ""))
	const pod = "-n kube-system musl"
	shows(t, s.hub, inPod(pod, "cat /etc/resolv.conf"), "search .* shop.lan")
	s.router.sh("nft 'add table ip dead; add chain ip dead in { type filter hook input priority 0; }; add rule ip dead in th dport 53 drop'")
	defer s.router.sh("nft delete table ip dead")
	showsProblem(t, s.hub, problem.NameServersSilent, `10\.88\.1\.1,`)
	showsHealthy(t, s.hub)
	const names, want = "kubernetes.default.svc.cluster.local till", "10.43.0.1\n10.88.1.22"
	if got := does(t, s.hub, inPod(pod, "/data/resolve "+names)); got != want {
		t.Errorf("musl finds %q; want %q", got, want)
	}
	if got := does(t, s.hub, inPod(pod, "nslookup -retry=1 10.42.9.9 || true")); !strings.Contains(got, "NXDOMAIN") {
		t.Errorf("the name of a pod's address: %s; want NXDOMAIN", got)
	}
}

func (s *oddShop) testAlone(t *testing.T) {
	s.kill("hub")
	// The process dns keeps its Services, and takes the new router's name server.
	s.router.serve(2, s.server, s.set)
	shows(t, s.machine("till"), "nslookup -type=a printer.example.com. 10.43.0.10", `192\.0\.2\.2`)
	shows(t, s.machine("till"), "nslookup -type=a kubernetes.default.svc.cluster.local. 10.43.0.10", `10\.43\.0\.1\b`)
	does(t, s.machine("till"), "echo kept > /etc/cni/net.d/00-multus.note")
	s.kill("till")
	till := s.mustStart(s.set)
	shows(t, till, "crictl ps --name scanner", "Running")
	t.Logf("the static pod runs %.0f s after power-on", time.Since(till.PowerOn()).Seconds())
	shows(t, till, "cat /var/lib/rancher/k3s/agent/etc/cni/net.d/00-multus.note", "^kept$")
}
