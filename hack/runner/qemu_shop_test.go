package runner

import (
	"context"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestVMShop does to a machine with 1 GiB what happens in shops. It must be Ready again each time, without a hand.
func TestVMShop(t *testing.T) {
	lane.Long(t, 15, lane.VM)
	s := newShopMachine(t, 1, "")
	for _, tt := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"a pod forks without end", s.testForks},
		{"a file server is gone", s.testHangingMount},
		{"the disk has an error", s.testDiskError},
		{"the disk is full", s.testFullDisk},
	} {
		if !t.Run(tt.name, tt.run) {
			return // the next one would only find the same machine down
		}
	}
}

type shopMachine struct {
	*VM
	cluster *Cluster
	image   string
}

// newShopMachine starts a server with a configuration and waits until it is Ready. In emulation its clock is slower by a factor.
func newShopMachine(t *testing.T, slower int, config string) *shopMachine {
	t.Helper()
	built := builtImage(t)
	pace := newPace(t, slower)
	m := newTestVM(t, built, VMOptions{Pace: pace, Config: []byte(config)})
	power(t, m)
	cluster, err := Access(within(t, bootLimit), m, built, m.o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	s := &shopMachine{VM: m, cluster: cluster, image: built.HelloTag}
	s.ready(t)
	return s
}

func (s *shopMachine) ready(t *testing.T) {
	t.Helper()
	if err := s.cluster.WaitNodeReady(within(t, bootLimit), s.Name()); err != nil {
		t.Fatal(err)
	}
}

func (s *shopMachine) testForks(t *testing.T) {
	const name = "bomb"
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: name, Image: s.image, ImagePullPolicy: corev1.PullNever,
			Command: []string{"/bin/busybox", "sh", "-c", "while /bin/busybox sleep 3600 & do :; done; /bin/busybox sleep 3600"},
		}}},
	}
	if err := s.cluster.addPod(within(t, bootLimit), namespace, pod); err != nil {
		t.Fatal(err)
	}
	if err := poll(within(t, bootLimit), "the pod has as many processes as it may", func(ctx context.Context) (bool, error) {
		out, err := s.Run(ctx, `cat $(find /sys/fs/cgroup/kubepods -name pids.events) | grep -v "max 0" || true`)
		return strings.TrimSpace(out) != "", err
	}); err != nil {
		t.Fatal(err)
	}
	s.ready(t)
	if err := s.cluster.deletePod(within(t, bootLimit), name); err != nil {
		t.Fatal(err)
	}
	if l, ok := s.Console().Find(regexp.MustCompile("no sign of life")); ok {
		t.Errorf("a process of the system did not get the processor: %s", l.Text)
	}
}

// testHangingMount freezes a file system with a process that writes to it. It waits as it would for a server that is switched off.
func (s *shopMachine) testHangingMount(t *testing.T) {
	from := s.Console().Len()
	does(t, s, `sysctl -w kernel.hung_task_timeout_secs=20 && mkdir -p /tmp/nas && dd if=/dev/zero of=/var/nas.img bs=1M count=16 && mkfs.ext4 -q /var/nas.img &&
		mount -o loop /var/nas.img /tmp/nas && fsfreeze --freeze /tmp/nas && (setsid sh -c 'echo x > /tmp/nas/x' > /dev/null 2>&1 < /dev/null &)`)
	s.says(t, `blocked for more than \d+ seconds`, from, bootLimit)
	does(t, s, "fsfreeze --unfreeze /tmp/nas && sync && umount /tmp/nas && rm /var/nas.img")
	if _, ok := s.Console().Find(regexp.MustCompile("Kernel panic")); ok {
		t.Error("the kernel gave up")
	}
	s.ready(t)
}

func (s *shopMachine) testDiskError(t *testing.T) {
	from := s.Console().Len()
	does(t, s, `echo test > /sys/fs/ext4/$(basename $(grep " /var " /proc/mounts | cut -d" " -f1))/trigger_fs_error`)
	_, from = s.says(t, "the machine restarts to repair it", from, bootLimit)
	_, from = s.says(t, "services started", from, bootLimit)
	s.says(t, "node ready", from, bootLimit)
	s.ready(t)
	showsProblem(t, s, problem.DataDiskRepaired, "within a day: 1")
}

func (s *shopMachine) testFullDisk(t *testing.T) {
	const file = "/var/till.db"
	from := s.Console().Len()
	fails(t, s, "dd if=/dev/zero of="+file+" bs=1M", "No space left")
	does(t, s, "sync; cairnctl reboot")
	_, from = s.says(t, "services started", from, bootLimit)
	s.says(t, "node ready", from, bootLimit)
	s.ready(t)
	must(t, s.cluster.waitNode(within(t, bootLimit), s.Name(), corev1.NodeDiskPressure, corev1.ConditionTrue))
	does(t, s, "rm "+file)
	// The kubelet fails a pod that it gets under pressure, and nothing replaces a pod without a controller.
	must(t, s.cluster.waitNode(within(t, bootLimit), s.Name(), corev1.NodeDiskPressure, corev1.ConditionFalse))
	if err := s.cluster.createPod(within(t, bootLimit), "after", s.image); err != nil {
		t.Fatal(err)
	}
	if _, err := s.cluster.WaitPod(within(t, bootLimit), "after"); err != nil {
		t.Error(err)
	}
}
