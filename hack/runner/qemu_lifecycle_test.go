package runner

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
)

// TestVMLifecycle is the gate's test of the real image.
func TestVMLifecycle(t *testing.T) {
	lane.Gate(t, lane.VM)
	testLifecycle(t, vm.BIOS, func(*testing.T, *VM) {})
}

func TestVMLifecycleByUEFI(t *testing.T) {
	lane.Long(t, 13, lane.VM)
	testLifecycle(t, vm.UEFI, restartNode)
}

// testLifecycle has a machine in QEMU serve a page, enforce NetworkPolicies, fail a trial, upgrade, and power off.
//
// An emulated control plane takes minutes to start, so the machine is the agent of a server in namespaces. An agent only dials out,
// and QEMU's user network reaches the bridge. It has one processor, which avoids a race in QEMU, and runs in real time.
func testLifecycle(t *testing.T, firmware vm.Firmware, underPolicies func(*testing.T, *VM)) {
	built, spec := builtImage(t), first("backroom", "10.88.0.93")
	spec.config = strings.Replace(spec.config, "{", "{taints: ['spare=true:NoSchedule'], ", 1) // all pods run in QEMU
	f := newFleet(t, spec)
	server, r := f.mustStart(spec), newReleases(t)
	m := newTestVM(t, built, VMOptions{Firmware: firmware, CPUs: 1, Config: fmt.Appendf(nil,
		"cairn: {server_url: %q, token: %s, upgrade: {source: %s}, health: {settle: 5s}}", server.API(), agentToken, r.url)})
	power(t, m)
	r.add(t, vary(t, built, variant.Variant{Version: nextVersion})) // while the machine boots
	api := f.access(within(t, patience(server)), t, server.Name())
	serves := func() {
		t.Helper()
		ctx, cancel := whileOn(within(t, bootLimit), m)
		defer cancel()
		if err := api.ServeHello(ctx, m, built.HelloTag, func(string) {}); err != nil {
			t.Fatal(causeOf(ctx, err))
		}
		t.Logf("the page is served %.0f s after the first power-on", time.Since(m.PowerOn()).Seconds())
	}
	serves()
	if !t.Run("NetworkPolicy", func(t *testing.T) { testNetworkPolicy(t, server, m, built.HelloTag, underPolicies) }) {
		return // a policy that is left would block the page
	}
	t.Run("remote commands", func(t *testing.T) {
		shows(t, server, "cairnctl --node vm-1 config show", `hostname = vm-1`)
		// Outside cairnd's cgroup, a command survives cairnd. Machines in namespaces may lack cgroups.
		answers(t, m, "cat /sys/fs/cgroup/cairn/remote/cpu.stat", `^usage_usec [1-9]`)
	})
	failTrial(t, m, nextVersion)
	upgradeTo(t, m, nextVersion)
	serves()
	noPhaseFailed(t, m)
	powerOff(t, m)
}
