package runner

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// clusterLimit bounds each wait for a cluster in emulation, in real time.
const clusterLimit = 30 * time.Minute

// wiredVMs is a cluster in QEMU whose machines have a wire between them.
type wiredVMs struct {
	all           []*VM // in the order of their power-on
	server, agent *VM   // of TestVMWireGuard
	tap           *wiretap
	pace          vm.Pace
	api           *Cluster
	dir           string // holds kubectl and the administrator's kubeconfig
}

// TestVMWireGuard has the pods of a server and an agent meet over WireGuard, which the build machine's kernel may lack.
func TestVMWireGuard(t *testing.T) {
	lane.Long(t, 10, lane.VM)
	tap := &wiretap{pods: membership.DefaultSettings().PodCIDRs[0]}
	f, wire := &wiredVMs{tap: tap, dir: t.TempDir(), pace: newPace(t, busyPace)}, vm.NewWire(tap.see)
	add := func(name, address, keys string) *VM {
		config := fmt.Appendf(nil, "cairn: {token: %s, %s}", fleetToken, keys)
		f.all = append(f.all, newTestVM(t, builtImage(t), VMOptions{Name: name, Wire: wire, Address: mustPrefix(address), Pace: f.pace, Config: config}))
		return f.all[len(f.all)-1]
	}
	f.server = add("shop", "10.89.0.11", "cluster: {node_ip: 10.89.0.11}")
	f.agent = add("till", "10.89.0.21", "role: agent, server_url: https://10.89.0.11:6443, cluster: {node_ip: 10.89.0.21}")
	defer f.explain(t)
	f.form(t)
	f.testWireguard(t)
}

// explain logs what the machines' processes said, when the test failed. The machines go with the test's context.
func (f *wiredVMs) explain(t *testing.T) {
	if !t.Failed() {
		return
	}
	ctx := within(t, 2*time.Minute)
	for _, m := range f.all {
		out, err := m.Run(ctx, "cairnctl status; ip address; ip route; tail -n 25 /run/cairn/log/*.log")
		t.Logf("%s: %v\n%s", m.Name(), err, out)
	}
}

// kubectl runs the built kubectl as the administrator.
func (f *wiredVMs) kubectl(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(f.dir, "kubectl"), append([]string{"--kubeconfig", filepath.Join(f.dir, "kubeconfig")}, args...)...)
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("kubectl %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(exit.Stderr))
	}
	return string(out), err
}

// fetch has a pod get the page from an address, until it does.
func (f *wiredVMs) fetch(ctx context.Context, pod *corev1.Pod, address string) error {
	return poll(ctx, fmt.Sprintf("the pod on %s gets the page of %s", pod.Spec.NodeName, address), func(ctx context.Context) (bool, error) {
		out, err := f.kubectl(ctx, "exec", pod.Name, "--", "/bin/busybox", "wget", "-qO-", "-T", "10", "http://"+address+"/")
		if err == nil && !strings.Contains(out, HelloText) {
			err = fmt.Errorf("it gets %q", out)
		}
		return err == nil, err
	})
}

// took says how long ago a moment was, to the machines and here.
func (f *wiredVMs) took(begin time.Time) string {
	real := time.Since(begin)
	return fmt.Sprintf("%.1f s by the machines' clocks (%.0f s here)", f.pace.Machines(real).Seconds(), real.Seconds())
}

// form powers all on at once, and expects Ready nodes and a Deployment on all.
func (f *wiredVMs) form(t *testing.T) {
	begin := time.Now()
	for _, m := range f.all {
		power(t, m)
	}
	for _, m := range f.all {
		ctx := within(t, clusterLimit)
		if f.api == nil {
			var err error
			if f.api, err = Access(ctx, m, builtImage(t), f.dir); err != nil {
				t.Fatal(err)
			}
		}
		waitReady(ctx, t, f.api, m.Name())
		t.Logf("%s Ready %s after power-on", m.Name(), f.took(begin))
	}
	ctx := within(t, clusterLimit)
	deploySpread(ctx, t, f.api, "spread", int32(len(f.all)))
	pods := waitPods(ctx, t, f.api, "spread", len(f.all))
	t.Logf("%d pods ready on %d nodes %s after power-on", len(f.all), len(pods), f.took(begin))
	if len(pods) != len(f.all) {
		t.Fatalf("the Deployment is on %d nodes; want %d", len(pods), len(f.all))
	}
}

// testWireguard fetches pages from pod to pod, to a Service and from node to pod across nodes. All of it must go by the
// WireGuard devices, and nothing of it be readable on the wire.
func (f *wiredVMs) testWireguard(t *testing.T) {
	ctx := within(t, clusterLimit)
	pods := waitPods(ctx, t, f.api, "spread", len(f.all))
	service, err := f.api.CoreV1().Services(namespace).Get(ctx, "spread", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	here, there := pods[f.server.Name()], pods[f.agent.Name()]
	before, begin := f.carried(ctx, t), time.Now()
	for _, way := range []struct {
		from *corev1.Pod
		to   string
	}{
		{here, there.Status.PodIP + ":8080"}, {there, here.Status.PodIP + ":8080"},
		// A backend is drawn each time, so that one of the other node is among them most of the time.
		{there, service.Spec.ClusterIP}, {there, service.Spec.ClusterIP}, {here, service.Spec.ClusterIP}, {here, service.Spec.ClusterIP},
	} {
		if err := f.fetch(ctx, way.from, way.to); err != nil {
			t.Fatal(err)
		}
		t.Logf("the pod on %s has the page of %s after %s", way.from.Spec.NodeName, way.to, f.took(begin))
	}
	out, err := f.server.Run(ctx, "wget -qO- -T 10 http://"+there.Status.PodIP+":8080/")
	if err != nil || !strings.Contains(out, HelloText) {
		t.Errorf("the node %s gets from the pod on %s: %q, %v", f.server.Name(), there.Spec.NodeName, out, err)
	}
	for name, is := range f.carried(ctx, t) {
		was := before[name]
		t.Logf("%s: %d packets of pods sent by its WireGuard device, %d received", name, is.sent-was.sent, is.received-was.received)
		// A page takes at least three packets either way: to open, to ask or answer, to close.
		if is.sent < was.sent+9 || is.received < was.received+9 {
			t.Errorf("the WireGuard device of %s carried %+v after %+v; want three pages more at least", name, is, was)
		}
	}
	f.testUnreadable(ctx, t)
}

// testUnreadable looks into what has crossed the wire.
func (f *wiredVMs) testUnreadable(ctx context.Context, t *testing.T) {
	seen := f.tap.seen()
	t.Logf("on the wire: %+v", seen)
	if seen.wireguard == 0 || seen.readable > 0 || seen.ofPods > 0 {
		t.Errorf("on the wire were %+v; want WireGuard's packets, and neither the page's text nor packets of pods", seen)
	}
	// What is not encrypted would have been seen: the same text as the path of a request, which the API refuses.
	_, err := f.agent.Run(ctx, "wget -qO- -T 10 'http://10.89.0.11:6443/"+HelloText+"'; true")
	if err != nil {
		t.Fatal(err)
	}
	if f.tap.seen().readable == 0 {
		t.Error("the text was sent without encryption and was not seen: this test sees nothing")
	}
}

// traffic is what a network device carried, in packets.
type traffic struct{ sent, received int }

// carried asks both nodes for the traffic of their WireGuard devices.
func (f *wiredVMs) carried(ctx context.Context, t *testing.T) map[string]traffic {
	t.Helper()
	all := map[string]traffic{}
	for _, m := range []*VM{f.server, f.agent} {
		const device = "/sys/class/net/flannel-wg/"
		out, err := m.Run(ctx, "cd "+device+" && cat uevent statistics/tx_packets statistics/rx_packets")
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Fields(out)
		if len(lines) < 3 || lines[0] != "DEVTYPE=wireguard" {
			t.Fatalf("%s: %s is no WireGuard device: %q", m.Name(), device, out)
		}
		sent, err1 := strconv.Atoi(lines[len(lines)-2])
		received, err2 := strconv.Atoi(lines[len(lines)-1])
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		all[m.Name()] = traffic{sent, received}
	}
	return all
}

// wiretap counts what crosses the wire.
type wiretap struct {
	pods netip.Prefix

	mu     sync.Mutex // guards counts
	counts wireCounts
}

// wireCounts are numbers of frames.
type wireCounts struct {
	all       int
	wireguard int // to WireGuard's port
	ofPods    int // that show a pod's address
	readable  int // that hold the page's text
}

func (w *wiretap) seen() wireCounts {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.counts
}

// see counts an Ethernet frame.
func (w *wiretap) see(frame []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts.all++
	if bytes.Contains(frame, []byte(HelloText)) {
		w.counts.readable++
	}
	const ethernet, ipv4, udp, port = 14, 0x0800, 17, 51820
	if len(frame) < ethernet+20 || binary.BigEndian.Uint16(frame[12:]) != ipv4 {
		return
	}
	packet := frame[ethernet:]
	source, destination := netip.AddrFrom4([4]byte(packet[12:])), netip.AddrFrom4([4]byte(packet[16:]))
	if w.pods.Contains(source) || w.pods.Contains(destination) {
		w.counts.ofPods++
	}
	header := int(packet[0]&0xf) * 4
	if packet[9] == udp && len(packet) >= header+8 && binary.BigEndian.Uint16(packet[header+2:]) == port {
		w.counts.wireguard++
	}
}

func TestWiretap(t *testing.T) {
	// frame is Ethernet with IPv4 and UDP.
	frame := func(source, destination string, port uint16, text string) []byte {
		b := make([]byte, 12, 64)
		b = append(b, 0x08, 0x00, 0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0)
		for _, a := range []string{source, destination} {
			b = append(b, netip.MustParseAddr(a).AsSlice()...)
		}
		b = binary.BigEndian.AppendUint16(append(b, 0, 0), port)
		return append(append(b, 0, 0, 0, 0), text...)
	}
	tap := &wiretap{pods: netip.MustParsePrefix("10.42.0.0/16")}
	for _, b := range [][]byte{
		nil, make([]byte, 60), frame("10.89.0.1", "10.89.0.2", 53, "x"), frame("10.89.0.1", "10.89.0.2", 51820, "x"),
		frame("10.42.0.2", "10.42.1.2", 8080, HelloText), frame("10.89.0.1", "10.42.1.2", 8080, ""),
		frame("10.89.0.1", "10.89.0.2", 8472, "x"+string(frame("10.42.0.2", "10.42.1.2", 8080, HelloText))),
	} {
		tap.see(b)
	}
	if got, want := tap.seen(), (wireCounts{all: 7, wireguard: 1, ofPods: 2, readable: 2}); got != want {
		t.Errorf("the tap counted %+v; want %+v", got, want)
	}
}
