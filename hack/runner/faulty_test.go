package runner

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

// fault is a release that must not stay, and what the machine must have kept of why.
type fault struct {
	name    string
	edit    func(tree string) error // of its root
	args    string                  // of its kernel
	hangs   bool                    // its kernel hangs, with interrupts off, at its first instruction
	damage  string                  // a command that damages it on the machine, after it was verified and armed
	crashes []string                // the processes that end again and again
	reason  history.Reason
	text    string // pattern of what is kept beside the reason
	passed  string // pattern of the checks that must have passed all the same
}

// script replaces a program of the root by one that only ends.
func script(path string, code int) func(tree string) error {
	return func(tree string) error {
		return replace(filepath.Join(tree, path), fmt.Sprintf("#!/bin/sh\nexit %d\n", code))
	}
}

// replace writes a file anew: the tree's may share its content with the build's.
func replace(path, text string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o755)
}

// mark puts a file into the root by which probes and pods of the test tell that they are to fail.
func mark(name string) func(tree string) error {
	return func(tree string) error {
		return os.WriteFile(filepath.Join(tree, marks, name), []byte(name+"\n"), 0o644)
	}
}

// marks is the folder of mark's files.
const marks = "/usr/lib/cairn"

// rootDamage writes into the root's first block, which holds the superblock of its file system.
var rootDamage = fmt.Sprintf("printf xxxx | dd of=/dev/vda%d bs=1 seek=1088 conv=notrunc 2>&1 && sync", partition.RootBNumber)

// bootFaults end a trial without Kubernetes.
var bootFaults = []fault{
	// Debian's kernel keeps the log of a crash only once init has loaded ramoops, as for "init exits".
	{name: "kernel panics", args: "rdinit=/none", reason: history.Silent, text: `no boot of the trial said anything`},
	{name: "root is corrupt", damage: rootDamage, reason: history.Phase, text: `(?i)verity|corrupt`},
	{name: "init exits", edit: script("usr/sbin/init", 1), reason: history.Panic, text: `kill init`},
	{name: "a phase fails", edit: script("usr/sbin/e2fsck", 8), reason: history.Phase, text: `phase data`},
}

// silentFaults leave a trial to the watchdog, or to init.
var silentFaults = []fault{
	// No program of the release runs: the boot selector's watchdog ends each try, after 2 to 4 minutes.
	{name: "kernel hangs with interrupts off", hangs: true, reason: history.Hang, text: `no boot of the trial said anything`},
	{name: "cairnd ends at its start", edit: script("usr/bin/cairnd", 3), crashes: []string{"cairnd"}, reason: history.Cairnd, text: `exit status 3`},
}

// healthFaults are releases that boot, and with which the shop would stand still.
var healthFaults = []fault{
	{name: "kubelet never gets Ready", args: "cairn.cluster.kubelet_args=container-runtime-endpoint=unix:///run/none.sock", crashes: []string{"node"},
		reason: history.Health, text: `node: not Ready`, passed: `store|control plane`},
	{name: "a critical pod crashes again and again", edit: mark("pod"), reason: history.Health, text: `critical pods default app=till`, passed: `node|store|control plane`},
	{name: "the operator's probe fails", edit: mark("probe"), reason: history.Health, text: `till-open`, passed: `node|store|control plane`},
	{name: "the store does not come up", edit: script("usr/bin/cairn-store", 1), crashes: []string{"store"}, reason: history.Health, text: `store`},
}

// TestVMBootFaults upgrades a machine to releases that do not even boot.
func TestVMBootFaults(t *testing.T) {
	lane.Long(t, 16, lane.VM)
	testBootFaults(t, bootFaults)
}

// TestVMSilentTrials upgrades a machine to releases that boot, or hang, and never judge their trial.
func TestVMSilentTrials(t *testing.T) {
	lane.Long(t, 18, lane.VM)
	testBootFaults(t, silentFaults)
}

func TestBoardBootFaults(t *testing.T) {
	lane.Release(t, 45, lane.ARM64, lane.ARMv7)
	testBootFaults(t, slices.Concat(bootFaults, silentFaults))
}

// testBootFaults uses an agent without a server: nothing of Kubernetes decides here.
func testBootFaults(t *testing.T, all []fault) {
	built := builtImage(t)
	r := newReleases(t, built)
	config := fmt.Appendf(nil, "cairn: {%s, upgrade: {source: %s}, health: {settle: 10s, deadline: 90s}}\n", idleAgent, r.url)
	m := newTestVM(t, built, VMOptions{NoKASLR: true, Config: config})
	power(t, m)
	faulty{m, built, r}.testAll(t, all)
}

// TestNativeHealthFaults upgrades a server to releases that boot and do not serve.
func TestNativeHealthFaults(t *testing.T) {
	lane.Long(t, 10, lane.Native)
	built := builtImage(t)
	r := newBridgeReleases(t, built)
	spec := first("shop-1", "10.88.0.11")
	// The pod sees a folder of the machine.
	spec.upgrades(t, built, fmt.Sprintf(`cluster: {pod_security: privileged}, upgrade: {source: %q}, health: {settle: 10s, deadline: 90s,
  critical_pods: [{namespace: default, selector: app=till}], probes: [{name: till-open, exec: [/bin/sh, -c, "test ! -e %s/probe"]}]}`, r.url, marks))
	f := newFleet(t, spec)
	f.startAll()
	f.keepOn()
	ctx := within(t, 4*time.Minute)
	api := f.access(ctx, t, spec.name)
	must(t, api.createTill(ctx, built.HelloTag))
	_, err := api.WaitPod(ctx, "till")
	must(t, err)
	faulty{f.at(spec.name), built, r}.testAll(t, healthFaults)
	doesInPod(t, f.at(spec.name), "till", "test ! -e /release/pod") // the shop is open, with what it began with
}

// createTill creates a pod that crashes where a release has the mark.
func (c *Cluster) createTill(ctx context.Context, image string) error {
	return c.addPod(ctx, namespace, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "till", Labels: map[string]string{"app": "till"}},
		Spec: corev1.PodSpec{
			Containers: []corev1.Container{{
				Name: "till", Image: image, ImagePullPolicy: corev1.PullNever,
				Command:      []string{"/bin/busybox", "sh", "-c", "test ! -e /release/pod || exit 1; trap 'exit 0' TERM; while true; do /bin/busybox sleep 1; done"},
				VolumeMounts: []corev1.VolumeMount{{Name: "release", MountPath: "/release", ReadOnly: true}},
			}},
			Volumes: []corev1.Volume{{Name: "release", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: marks}}}},
		},
	})
}

// faulty is a machine that is offered one bad release after the other.
type faulty struct {
	m        host
	built    *image.Output
	releases *releases
}

func (f faulty) testAll(t *testing.T, all []fault) {
	for i, one := range all {
		t.Run(one.name, func(t *testing.T) { f.test(t, fmt.Sprintf("0.2.%d", i+1), one) }) // each waits until the machine is itself again
	}
}

func (f faulty) test(t *testing.T, version string, one fault) {
	mayRestart(t, f.m.Name(), one.crashes...)
	v := variant.Variant{Version: version, Edit: one.edit, Cmdline: one.args}
	if one.hangs {
		if f.built.Target != target.AMD64 {
			t.Skip("GRUB cannot arm the watchdog of QEMU's ARM machines")
		}
		v.Kernel = filepath.Join(t.TempDir(), "vmlinuz")
		if err := variant.HangingKernel(f.built, v.Kernel); err != nil {
			t.Fatal(err)
		}
	}
	f.releases.add(t, vary(t, f.built, v))
	if one.reason == history.Panic && f.built.Target == target.ARMv7 { // Debian's kernel keeps no log of a crash there
		if st := f.try(t, version, one.damage); st.Last.Reason != history.Interrupted {
			t.Errorf("the first trial ended because %s; want it to look like power cuts", st.Last.Reason)
		}
		one.reason, one.text = history.Restarts, `reached the early stage`
	}
	st := f.try(t, version, one.damage)
	last := st.Last
	if last.Reason != one.reason || !regexp.MustCompile(one.text).MatchString(last.Text) {
		t.Errorf("kept: %s, %s, %q; want a rollback for %s that tells of %q", last.Verdict, last.Reason, last.Text, one.reason, one.text)
	}
	wantHeld(t, st, version, one.reason)
	showsRollback(t, f.m, version, one.reason)
	if one.passed != "" {
		checkEvidence(t, last.Evidence, regexp.MustCompile(one.passed))
	}
}

// try upgrades to a version, runs the command damage before the restart if there is one, and returns the status after the rollback.
func (f faulty) try(t *testing.T, version, damage string) upgradeStatus {
	t.Helper()
	awaitIdle(t, f.m)
	begin := time.Now()
	command := "cairnctl upgrade --to " + version
	if damage != "" {
		command += " --no-reboot && " + damage + " && cairnctl reboot"
	}
	does(t, f.m, command)
	armed := time.Now()
	st := awaitRollback(t, f.m, version, slot.A)
	t.Logf("written and armed in %.0f s, back on the old version after %.0f s and %d boots: %s: %s",
		armed.Sub(begin).Seconds(), time.Since(armed).Seconds(), st.Last.Boots, st.Last.Reason, st.Last.Text)
	return st
}

// checkEvidence expects the verdict to rest on one thing only.
func checkEvidence(t *testing.T, all []history.Evidence, passed *regexp.Regexp) {
	t.Helper()
	count := 0
	for _, e := range all {
		if !passed.MatchString(e.Check) {
			continue
		}
		if count++; !e.OK {
			t.Errorf("the check %s did not pass either: %s", e.Check, e.Text)
		}
	}
	if count == 0 {
		t.Errorf("evidence %+v; want checks like %s in it", all, passed)
	}
}
