package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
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
	name   string
	edit   func(tree string) error // of its root
	args   string                  // of its kernel
	hangs  bool                    // its kernel hangs, with interrupts off, at its first instruction
	damage string                  // a command that damages it on the machine, after it was verified and armed
	reason history.Reason
	text   string // pattern of what is kept beside the reason
	passed string // pattern of the checks that must have passed all the same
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
	// No program of the release runs: the boot selector's watchdog ends each try, after 2 to 4 minutes.
	{name: "kernel hangs with interrupts off", hangs: true, reason: history.Hang, text: `no boot of the trial said anything`},
	{name: "cairnd ends at its start", edit: script("usr/bin/cairnd", 3), reason: history.Cairnd, text: `exit status 3`},
}

// healthFaults are releases that boot, and with which the shop would stand still.
var healthFaults = []fault{
	{name: "kubelet never gets Ready", args: "cairn.cluster.kubelet_args=container-runtime-endpoint=unix:///run/none.sock",
		reason: history.Health, text: `node: not Ready`, passed: `store|control plane`},
	{name: "a critical pod crashes again and again", edit: mark("pod"), reason: history.Health, text: `critical pods default app=till`, passed: `node|store|control plane`},
	{name: "the operator's probe fails", edit: mark("probe"), reason: history.Health, text: `till-open`, passed: `node|store|control plane`},
	{name: "the store does not come up", edit: script("usr/bin/cairn-store", 1), reason: history.Health, text: `store`},
}

// TestVMBootFaults upgrades a machine to releases that do not even boot, or whose daemon is dead. The machine is an agent
// without a server: nothing of Kubernetes decides here.
func TestVMBootFaults(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "init")
	f := newFaulty(t, "cairn: {"+idleAgent+", upgrade: {source: %s}, health: {settle: 10s, deadline: 90s}}\n")
	f.testAll(t, bootFaults)
}

// TestVMHealthFaults upgrades a server to releases that boot and do not serve.
func TestVMHealthFaults(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "pkg/upgrade/health")
	f := newFaulty(t, `cairn:
  cluster: {pod_security: privileged} # the pod sees a folder of the machine
  upgrade: {source: %s}
  health:
    settle: 10s
    deadline: 210s
    critical_pods: [{namespace: default, selector: app=till}]
    probes: [{name: till-open, exec: [/bin/sh, -c, "test ! -e `+marks+`/probe"]}]
`)
	api, err := Access(within(t, bootLimit), f.VM, f.built, f.o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := api.createTill(within(t, bootLimit), f.built.HelloTag); err != nil {
		t.Fatal(err)
	}
	if _, err := api.WaitPod(within(t, bootLimit), "till"); err != nil {
		t.Fatal(err)
	}
	f.testAll(t, healthFaults)
	// After all of that the shop is open, with what it began with.
	if _, err := api.WaitPod(within(t, bootLimit), "till"); err != nil {
		t.Error(err)
	}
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
	*upgrader
	built    *image.Output
	releases *releases
	count    int
}

func newFaulty(t *testing.T, config string) *faulty {
	t.Helper()
	f := &faulty{built: builtImage(t), releases: newReleases(t)}
	f.releases.add(t, f.built)
	m := newTestVM(t, f.built, VMOptions{NoKASLR: true, Config: fmt.Appendf(nil, config, f.releases.url)})
	power(t, m)
	f.upgrader = &upgrader{VM: m}
	return f
}

func (f *faulty) testAll(t *testing.T, all []fault) {
	for _, one := range all {
		t.Run(one.name, func(t *testing.T) { f.test(t, one) }) // each waits until the machine is itself again
	}
}

func (f *faulty) test(t *testing.T, one fault) {
	f.count++
	version := fmt.Sprintf("0.2.%d", f.count)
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
	if last.Verdict != history.RolledBack || last.Reason != one.reason || !regexp.MustCompile(one.text).MatchString(last.Text) {
		t.Errorf("kept: %s, %s, %q; want a rollback for %s that tells of %q", last.Verdict, last.Reason, last.Text, one.reason, one.text)
	}
	if len(st.Held) == 0 || st.Held[0].Version != version || st.Held[0].Reason != one.reason {
		t.Errorf("in quarantine: %+v; want %s first", st.Held, version)
	}
	f.showsRollback(t, version, one.reason)
	if one.passed != "" {
		checkEvidence(t, last.Evidence, regexp.MustCompile(one.passed))
	}
}

// showsRollback waits until cairnctl status names the version and the reason. An emulated machine that still boots may not answer in time.
func (f *faulty) showsRollback(t *testing.T, version string, reason history.Reason) {
	t.Helper()
	want := regexp.MustCompile(`(?m)^Rollback +version ` + regexp.QuoteMeta(version+" was rolled back: "+reason.String()))
	must(t, pollSlowly(within(t, trialLimit), "the status shows the rollback", func(ctx context.Context) error {
		out, err := f.Run(ctx, "cairnctl status") // it also fails while the machine is not healthy
		return unless(want.MatchString(out), "it lacks %s: %v\n%s", want, err, out)
	}))
}

// try upgrades to a version, runs the command damage before the restart if there is one, and returns the status after the rollback.
func (f *faulty) try(t *testing.T, version, damage string) upgradeStatus {
	t.Helper()
	f.await(t, trialLimit, "the machine can be upgraded", func(st upgradeStatus) error {
		return unless(st.Slot == slot.A && st.Doing == "" && st.Problem == "", "it is busy: %q, %q", st.Doing, st.Problem)
	})
	begin := time.Now()
	command := "cairnctl upgrade --to " + version
	if damage != "" {
		command += " --no-reboot && " + damage + " && cairnctl reboot"
	}
	if out, err := f.Run(within(t, trialLimit), command); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	armed := time.Now()
	st := f.await(t, 2*trialLimit, "the machine went back", func(st upgradeStatus) error {
		back := st.Slot == slot.A && st.Confirmed == slot.A && st.Trial == "" && st.Last != nil && st.Last.To.Version == version
		return unless(back && st.Last.Verdict != "", "slot %s, trial %q, last %+v", st.Slot, st.Trial, st.Last)
	})
	last := st.Last
	t.Logf("written and armed in %.0f s, back on the old version after %.0f s and %d boots: %s: %s",
		armed.Sub(begin).Seconds(), time.Since(armed).Seconds(), last.Boots, last.Reason, last.Text)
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

// await asks the machine, which may be restarting, until cond says nil.
func (u *upgrader) await(t *testing.T, limit time.Duration, what string, cond func(upgradeStatus) error) upgradeStatus {
	t.Helper()
	var last upgradeStatus
	ctx, cancel := whileOn(within(t, limit), u.VM)
	defer cancel()
	err := pollSlowly(ctx, what, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		st, err := u.ask(ctx)
		if err != nil {
			return err
		}
		last = st
		return cond(st)
	})
	if err != nil {
		t.Fatal(errors.Join(err, context.Cause(ctx)))
	}
	return last
}

// unless makes an error of what was seen when ok is false.
func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return errors.New(strings.TrimSpace(fmt.Sprintf(format, args...)))
}
