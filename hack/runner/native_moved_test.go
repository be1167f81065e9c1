package runner

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// movedShop is three servers and an agent that take their addresses from a router. The application runs on the agent.
type movedShop struct {
	*fleet
	router *router
	all    []fleetSpec
}

// TestNativeNewRouter replaces a shop's router while its machines run, while they are off, and where multicast does not reach.
func TestNativeNewRouter(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	const url = "https://hub.local:6443"
	all := []fleetSpec{first("hub", "10.88.0.11"), server("two", "10.88.0.12", url), server("three", "10.88.0.13", url), agent("till", "10.88.0.14", url)}
	for i := range all {
		all[i].dhcp = true
	}
	s := &movedShop{router: newRouter(t), all: all}
	s.fleet = newFleet(t, all...)
	s.router.serve(1, all...)
	s.startAll()
	shows(t, s.machine("hub"), "kubectl get nodes | grep -c ' Ready '", "^4$")
	s.waitVoters(within(t, 3*time.Minute), t, "hub", "hub", "two", "three")
	does(t, s.machine("hub"), "kubectl apply -f -", webManifest("till"))
	s.works(t, time.Now())

	t.Run("names", s.testNames)
	startStranger(t)
	t.Run("while they run", func(t *testing.T) {
		s.router.serve(2, all...)
		shows(t, s.machine("hub"), "ip address", `10\.88\.2\.11`)
		s.works(t, time.Now())
	})
	t.Run("while they are off", func(t *testing.T) {
		s.killAll()
		s.router.serve(3, all...)
		s.startAll()
		s.works(t, time.Now())
		for _, spec := range all {
			if log := does(t, s.machine(spec.name), "cairnctl logs node --lines -1"); strings.Contains(log, "NodeIPs changed") {
				t.Errorf("%s: kube-proxy started with the old address, and made the kubelet restart", spec.name)
			}
		}
	})
	t.Run("without multicast", s.testWithoutMulticast)
}

// TestNativeNewRouterWithWitness moves two servers and a witness to another network, and one server does not arrive. The other one
// has a quorum only if it and the witness find each other.
func TestNativeNewRouterWithWitness(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	const url = "https://office.local:6443"
	all := []fleetSpec{first("office", "10.88.0.15"), server("spare", "10.88.0.16", url), server("eye", "10.88.0.17", url)}
	all[2].config = strings.Replace(all[2].config, "role: server", "role: witness", 1)
	for i := range all {
		all[i].dhcp = true
	}
	s := &movedShop{router: newRouter(t), all: all, fleet: newFleet(t, all...)}
	s.router.serve(1, all...)
	s.startAll()
	s.waitVoters(within(t, 3*time.Minute), t, "office", "eye", "office", "spare")
	s.killAll()
	s.router.serve(2, all...)
	s.mustStart(all[2])
	office := s.mustStart(all[0])
	shows(t, office, "kubectl get --raw /readyz", "^ok$")
	answers(t, office, "kubectl create configmap moved; kubectl get configmaps", "moved  ")
	t.Logf("the cluster writes %.0f s after power-on", time.Since(office.PowerOn()).Seconds())
}

// webManifest returns a Deployment on a node, and its load balancer with the ports 8080 and 32000.
func webManifest(node string) string {
	return `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {kubernetes.io/hostname: ` + node + `}
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: "cairn.local/hello:1", command: [/bin/busybox, httpd, -f, -v, -p, "8080", -h, /www]}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080, nodePort: 32000}]}`
}

func (s *movedShop) killAll() {
	for _, spec := range s.all {
		s.kill(spec.name)
	}
}

// works waits until each machine serves the application at its new address, and says that it is healthy.
func (s *movedShop) works(t *testing.T, since time.Time) {
	t.Helper()
	for _, spec := range s.all {
		s.router.serves(t, s.router.addressOf(spec)+":8080")
	}
	t.Logf("all machines serve the application after %.0f s", time.Since(since).Seconds())
	for _, spec := range s.all {
		showsHealthy(t, s.machine(spec.name))
	}
	shows(t, s.machine("hub"), inPod("deploy/web", "nslookup -type=a printer.example.com."), fmt.Sprintf(`192\.0\.2\.%d`, s.router.network.Addr().As4()[2]))
}

func (s *movedShop) testNames(t *testing.T) {
	var conn *net.UDPConn
	s.router.sh("ip route add 224.0.0.0/4 dev eth0")
	must(t, s.router.Do(func() (err error) { conn, err = net.ListenUDP("udp4", nil); return err }))
	defer conn.Close()
	query, err := new(dns.Msg).SetQuestion("till.local.", dns.TypeA).Pack()
	must(t, err)
	must(t, poll(within(t, time.Minute), "till.local has its address", func(context.Context) (bool, error) {
		if _, err := conn.WriteToUDP(query, mdnsGroup); err != nil {
			return false, err
		}
		must(t, conn.SetReadDeadline(time.Now().Add(time.Second)))
		var answer dns.Msg
		packet := make([]byte, 1500)
		n, err := conn.Read(packet)
		if err == nil {
			err = answer.Unpack(packet[:n])
		}
		return strings.Contains(answer.String(), "10.88.1.14"), err
	}))
	for _, name := range []string{"hub.local", "hub.shop.lan"} {
		shows(t, s.machine("hub"), "kubectl --tls-server-name "+name+" get --raw /readyz", "^ok$")
	}
}

var mdnsGroup = &net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: 5353}

// startStranger answers each multicast query as the server hub, from 40 addresses in each of the later networks. Its ports 6443 and 2380
// take connections and never answer.
func startStranger(t *testing.T) {
	d := lanDevice(t, "cairn-stranger", "10.88.2.100/24")
	d.sh("for n in 2 3; do for h in $(seq 101 140); do ip address add 10.88.$n.$h/24 dev eth0; done; done; ip route add 224.0.0.0/4 dev eth0")
	var queries *net.UDPConn
	var senders []*net.UDPConn
	must(t, d.Do(func() (err error) {
		for _, port := range []string{":6443", ":2380"} {
			l, err := net.Listen("tcp4", port)
			if err != nil {
				return err
			}
			t.Cleanup(func() { l.Close() })
		}
		for i := range 80 {
			sender, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 88, byte(2+i/40), byte(101+i%40))})
			if err != nil {
				return err
			}
			t.Cleanup(func() { sender.Close() })
			senders = append(senders, sender)
		}
		queries, err = net.ListenMulticastUDP("udp4", nil, mdnsGroup)
		return err
	}))
	t.Cleanup(func() { queries.Close() })
	claim, err := dns.NewRR("_cairn._tcp.local. 120 IN PTR hub._cairn._tcp.local.")
	must(t, err)
	go func() {
		for packet := make([]byte, 1500); ; {
			n, from, err := queries.ReadFromUDP(packet)
			if err != nil {
				return
			}
			var query dns.Msg
			if query.Unpack(packet[:n]) != nil || query.Response {
				continue
			}
			answer := new(dns.Msg).SetReply(&query)
			answer.Answer = []dns.RR{claim}
			text, _ := answer.Pack() // it is well-formed
			for _, sender := range senders {
				_, _ = sender.WriteToUDP(text, from) // it may not be in that network
			}
		}
	}()
}

// blockMDNS drops mDNS between native machines until the test ends. The table has the flag owner of nft(8), and its owner reads from
// this process. So the kernel removes it also if the test is killed, and later runs find their servers by name.
func blockMDNS(t *testing.T) {
	t.Helper()
	owner := exec.Command("nft", "--interactive")
	owner.Env = append(os.Environ(), "HOME="+t.TempDir()) // for its history file
	commands, err := owner.StdinPipe()
	must(t, err)
	must(t, owner.Start())
	t.Cleanup(func() { must(t, errors.Join(commands.Close(), owner.Wait())) })
	_, err = fmt.Fprintln(commands, "add table bridge cairn-no-mdns { flags owner; }; "+
		"add chain bridge cairn-no-mdns f { type filter hook forward priority 0; }; "+
		`add rule bridge cairn-no-mdns f iifname "cairn*" udp dport 5353 drop`)
	must(t, err)
	must(t, poll(within(t, time.Minute), "mDNS is blocked", func(context.Context) (bool, error) {
		err := hostShell("nft list table bridge cairn-no-mdns")
		return err == nil, err
	}))
}

func (s *movedShop) testWithoutMulticast(t *testing.T) {
	blockMDNS(t)
	s.killAll()
	s.router.serve(4, s.all...)
	s.startAll()
	// The addresses of the earlier networks may be listed too: Kubernetes keeps an API server's endpoint until its lease ends.
	for _, name := range []string{"two", "till"} {
		showsProblem(t, s.machine(name), problem.ServersElsewhere, `10\.88\.4\.\d+/24, .* at (10\.88\.[12]\.\d+, )*10\.88\.3\.11.*cluster reconnect`)
	}
	for _, name := range []string{"two", "three", "till"} {
		does(t, s.machine(name), "cairnctl cluster reconnect 10.88.4.11")
	}
	s.works(t, time.Now())
}
