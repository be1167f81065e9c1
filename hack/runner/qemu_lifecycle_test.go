package runner

import (
	"fmt"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
)

// lifecycleConfig is for a server at 10.89.0.11 that starts other machines on its wire, and upgrades from a URL. Its page is
// fetched through its other card.
const lifecycleConfig = `cairn:
  cluster: {node_ip: [10.89.0.11]}
  netboot: {enabled: true, dhcp_range: 10.89.0.100-10.89.0.199}
  upgrade: {source: %s}
  health: {settle: 10s, deadline: 10m}
`

// TestVMLifecycle is in every run. An emulated server takes minutes to boot, so one server does all of this: it serves a page,
// enforces NetworkPolicies, installs another machine over the network, upgrades, rolls back and powers off.
func TestVMLifecycle(t *testing.T) {
	lane.Require(t, "vm")
	built := builtImage(t)
	r := newReleases(t, vary(t, built, variant.Variant{Version: nextVersion}))
	pace := newPace(t, busyPace)
	m := newTestVM(t, built, VMOptions{
		MemoryMiB: 2048, Pace: pace, Wire: vm.NewWire(nil), Address: mustPrefix("10.89.0.11"), Config: fmt.Appendf(nil, lifecycleConfig, r.url),
	})
	power(t, m)
	check(within(t, bootLimit), t, m, built, m.o.Dir)
	noPhaseFailed(t, m)
	api, err := Access(within(t, bootLimit), m, built, m.o.Dir)
	must(t, err)

	blank := startBlankMachine(t, m) // it loads the system meanwhile, which is mostly waiting
	if !t.Run("NetworkPolicy", (&shopMachine{VM: m, image: built.HelloTag}).testNetworkPolicy) {
		return // a policy that is left would block the page
	}
	t.Run("netboot and installation", func(t *testing.T) {
		expect(t, blank, `This machine is approved`, `install: .*root`, `node till-1, slot a`)
		shows(t, operator{m}, "kubectl get nodes", `till-1 +Ready`)
		t.Logf("Ready %.0f s after power-on", time.Since(blank.PowerOn()).Seconds())
	})
	t.Run("remote commands", func(t *testing.T) {
		shows(t, m, "cairnctl --node till-1 status", `Host +till-1,`)
		// Outside cairnd's cgroup, a command survives cairnd. Machines in namespaces may lack cgroups.
		shows(t, m, "cairnctl --node $(hostname) version >/dev/null && cat /sys/fs/cgroup/cairn/remote/cpu.stat", `^usage_usec [1-9]`)
	})
	must(t, blank.Kill())
	does(t, operator{m}, "kubectl delete node till-1 --ignore-not-found")
	t.Run("upgrade and rollback", func(t *testing.T) { (&upgrader{m, api}).testThereAndBack(t, built, r) })
	powerOff(t, m)
}

// startBlankMachine approves a machine with an empty disk as till-1, and switches it on at the wire of a server. It gets no pods.
func startBlankMachine(t *testing.T, server *VM) *VM {
	t.Helper()
	does(t, server, "cairnctl machines approve --serial PF25 --hostname till-1 --config -",
		"cairn: {taints: ['spare=true:NoSchedule'], network: {interfaces: {eth0: {addresses: [10.89.0.25/24], gateway: 10.89.0.11}}}}")
	return blankMachine(t, server, vm.BIOS, 25, true, nil)
}
