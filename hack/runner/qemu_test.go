package runner

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// bootLimit bounds one boot to Ready in emulation on a busy machine.
const bootLimit = 20 * time.Minute

func newTestVM(t *testing.T, built *image.Output, o VMOptions) *VM {
	t.Helper()
	o.Name, o.DiskSize, o.MemoryMiB = cmp.Or(o.Name, "vm-1"), cmp.Or(o.DiskSize, 6<<30), cmp.Or(o.MemoryMiB, 1024)
	o.Dir, o.Watchdog, o.Console = t.TempDir(), true, watchRestarts(t, o.Name)
	m, err := NewVM(built, o)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// newPace returns clocks for machines of the built image, which in emulation are slower by a factor.
func newPace(t *testing.T, slower int) vm.Pace {
	t.Helper()
	pace, err := vm.NewPace(t.Context(), slower, builtImage(t).Target)
	must(t, err)
	return pace
}

func power(t *testing.T, m *VM) {
	t.Helper()
	if err := m.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Logf("runs on %s", m.Emulated())
	t.Cleanup(func() {
		if t.Failed() {
			showEnd(t, m.Name()+"'s console", m.Console().Tail(60))
		}
		if err := m.Kill(); err != nil {
			t.Error(err)
		}
	})
}

// TestVMFirmware boots the image by either firmware to a served page, and
// shuts it down by its power button.
func TestVMFirmware(t *testing.T) {
	lane.Long(t, 8, lane.VM)
	testFirmware(t)
}

func TestBoardFirmware(t *testing.T) {
	lane.Release(t, 15, lane.ARM64, lane.ARMv7)
	testFirmware(t)
}

func testFirmware(t *testing.T) {
	built := builtImage(t)
	pace := newPace(t, busyPace)
	for _, firmware := range vm.Firmwares(built.Target) {
		t.Run(string(firmware), func(t *testing.T) {
			m := newTestVM(t, built, VMOptions{Firmware: firmware, Pace: pace})
			power(t, m)
			check(within(t, bootLimit), t, m, built, m.o.Dir)
			if firmware == vm.UEFI && built.Target == target.AMD64 { // only QEMU's PC has a keyboard
				testCtrlAltDel(t, m)
			}
			powerOff(t, m)
		})
	}
}

// TestVMStartupWeight looks at the CPU weight of a control plane that cannot finish its start: its datastore is not there.
func TestVMStartupWeight(t *testing.T) {
	lane.Long(t, 1, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{Config: []byte("cairn: {datastore: {endpoint: 'https://10.0.2.2:1'}}\n")})
	power(t, m)
	const weights = "cd /sys/fs/cgroup/cairn && cat control/cpu.weight node/cpu.weight"
	shows(t, m, weights, `^500\n100$`)
	does(t, m, "cairnctl stop control")
	shows(t, m, weights, `^100\n100$`)
}

// powerOff presses the power button and expects an orderly end.
func powerOff(t *testing.T, m *VM) {
	t.Helper()
	must(t, m.Stop(within(t, bootLimit)))
	checkDataClean(t, m)
}

// testCtrlAltDel presses the keys and expects an orderly stop and a new boot.
func testCtrlAltDel(t *testing.T, m *VM) {
	t.Helper()
	from := m.Console().Len()
	if err := m.CtrlAltDel(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx := within(t, 5*time.Minute)
	for _, want := range []string{`cairn: the node is down: reboot`, `Linux version`, `services started`} {
		_, n, err := m.Console().Wait(ctx, regexp.MustCompile(want), from)
		if err != nil {
			t.Fatal(err)
		}
		from = n
	}
}

// checkDataClean asserts that the data partition was unmounted in order: no
// journal to replay and nothing for e2fsck to mend.
func checkDataClean(t *testing.T, m *VM) {
	t.Helper()
	data, ok := partition.Find(partition.Table(m.target == target.AMD64), partition.Data)
	if !ok {
		t.Fatal("no data partition in the table")
	}
	at := fmt.Sprintf("%s?offset=%d", m.Disk(), data.Start)
	out, err := exec.Command("e2fsck", "-fn", at).CombinedOutput()
	if err != nil {
		t.Errorf("e2fsck -fn of the data partition: %v\n%s", err, out)
	}
	out, err = exec.Command("dumpe2fs", "-h", at).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "Filesystem state:         clean") || strings.Contains(string(out), "needs_recovery") {
		t.Errorf("the data partition was not unmounted in order: %v\n%s", err, out)
	}
}

// TestVMFlippedByte changes one byte of the root file system and expects the
// kernel to refuse it and the console to say so.
func TestVMFlippedByte(t *testing.T) {
	lane.Gate(t, lane.VM)
	built := builtImage(t)
	root, err := os.ReadFile(built.Root)
	if err != nil {
		t.Fatal(err)
	}
	// The first block holds EROFS' superblock, which mounting reads.
	const at = 1024 + 64
	m := newTestVM(t, built, VMOptions{})
	if err := imagefile.WriteAt(m.Disk(), partition.RootA, []byte{root[at] ^ 0xff}, at); err != nil {
		t.Fatal(err)
	}
	power(t, m)
	refused := regexp.MustCompile(`(?i)cairn.*(verity|verif).*`)
	line, _, err := m.Console().Wait(within(t, bootLimit), refused, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("the console says: %s", line.Text)
	if l, ok := m.Console().Find(regexp.MustCompile(`phase \d+/\d+ data`)); ok {
		t.Errorf("the boot went on with a corrupt root: %s", l.Text)
	}
}

// TestVMPulledPlug pulls the plug right after a pod was created, ten times.
func TestVMPulledPlug(t *testing.T) {
	lane.Release(t, 30, lane.VM)
	built := builtImage(t)
	m := newTestVM(t, built, VMOptions{})
	power(t, m)
	cluster, err := Access(within(t, bootLimit), m, built, m.o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		name := fmt.Sprintf("plug-%d", i)
		ctx := within(t, bootLimit)
		if err := cluster.WaitNodeReady(ctx, m.Name()); err != nil {
			t.Fatalf("cut %d: %v", i, err)
		}
		if err := cluster.createPod(ctx, name, built.HelloTag); err != nil {
			t.Fatalf("cut %d: %v", i, err)
		}
		if err := m.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := m.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := cluster.WaitPod(within(t, bootLimit), name); err != nil {
			t.Fatalf("cut %d: %v\n%s", i, err, m.Console().Tail(40))
		}
		t.Logf("cut %d: the pod runs %.1f s after power-on", i, time.Since(m.PowerOn()).Seconds())
		if err := cluster.deletePod(within(t, time.Minute), name); err != nil {
			t.Fatal(err)
		}
	}
}

// createPod creates a pod that is bound to no controller, so that nothing but
// the store can bring it back.
func (c *Cluster) createPod(ctx context.Context, name, image string) error {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: "hello", Image: image, ImagePullPolicy: corev1.PullNever,
		}}},
	}
	return createNew(ctx, c.CoreV1().Pods(namespace), pod)
}

// addPod creates a pod that must not exist yet. It tries again after other errors until ctx ends: a new cluster lacks the pod's service
// account at first, and Pod Security admission sees a namespace's new label a moment late.
func (c *Cluster) addPod(ctx context.Context, namespace string, pod *corev1.Pod) error {
	var exists error
	err := poll(ctx, "the pod "+pod.Name+" is created", func(ctx context.Context) (bool, error) {
		err := createNew(ctx, c.CoreV1().Pods(namespace), pod)
		if apierrors.IsAlreadyExists(err) {
			exists = err
			return true, nil
		}
		return err == nil, err
	})
	return cmp.Or(exists, err)
}

// createNew creates an object that must not exist yet, and tries again after a timeout.
func createNew[T metav1.Object](ctx context.Context, objects resource[T], object T) error {
	return applyOnce(ctx, apierrors.IsAlreadyExists, func(ctx context.Context) error {
		_, err := objects.Create(ctx, object, metav1.CreateOptions{})
		return err
	})
}

func (c *Cluster) deletePod(ctx context.Context, name string) error {
	now := int64(0)
	return applyOnce(ctx, apierrors.IsNotFound, func(ctx context.Context) error {
		return c.CoreV1().Pods(namespace).Delete(ctx, name, metav1.DeleteOptions{GracePeriodSeconds: &now})
	})
}

// applyOnce retries a request after a timeout. An error that matches applied counts as success only on a retry, where it shows
// that the request that timed out was carried out.
func applyOnce(ctx context.Context, applied func(error) bool, request func(context.Context) error) error {
	retried := false
	return repeatOnTimeout(ctx, func(ctx context.Context) error {
		err := request(ctx)
		if retried && applied(err) {
			return nil
		}
		retried = true
		return err
	})
}
