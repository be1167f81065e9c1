package runner

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/problem"
)

// newSignageVM returns a machine with a GPU, a sound card, a USB controller, and whatever more QEMU's options add.
func newSignageVM(t *testing.T, built *image.Output, config string, more ...string) *VM {
	t.Helper()
	pace := newPace(t, upgradePace)
	m := newTestVM(t, built, VMOptions{Pace: pace, Config: []byte(config)})
	m.o.Drive = append([]string{
		"-drive", "if=none,id=disk,format=raw,cache=writethrough,file=" + m.Disk(), "-device", "virtio-blk-pci,drive=disk,bootindex=1",
		"-device", "virtio-gpu-pci", "-device", "qemu-xhci",
		"-audiodev", "none,id=silence", "-device", "ich9-intel-hda", "-device", "hda-output,audiodev=silence",
	}, more...)
	return m
}

// TestVMMissingDrivers expects the default image to be healthy on a machine whose devices it cannot all drive, and to name those.
func TestVMMissingDrivers(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	m := newSignageVM(t, builtImage(t), "")
	power(t, m)
	matches(t, "the status", showsStatus(t, m, `^Healthy\.`), "PCI 1af4:1050 display controller", "virtio_gpu, in the set graphics",
		"PCI 8086:293e audio device", "`./build.sh image --with graphics,sound`")

	must(t, m.machine.Plug(t.Context(), map[string]string{"driver": "usb-audio", "audiodev": "silence"}))
	t.Log(showsStatus(t, m, `(?s)USB 46f4:0002 "QEMU QEMU USB Audio".*snd_usb_audio, in the set sound`))
	st, err := machineStatus(within(t, bootLimit), m)
	must(t, err)
	if len(st.Drivers.Missing) != 3 || len(st.Drivers.Unloaded) != 0 {
		t.Errorf("missing drivers: %+v; want those of the GPU and the two sound cards", st.Drivers)
	}
	command(t, m, "modprobe -r xhci_pci")
	showsProblem(t, m, problem.DriverNotLoaded, "USB controller", "`modprobe xhci_pci`")

	command(t, m, "echo 'cairn: {modules: [vcan]}' > /var/lib/cairn/config.d/can.yaml")
	fails(t, m, "cairnctl config apply", "vcan is in the driver set can")
}

// TestVMAllDrivers gives a pod the devices that need driver sets, and then offers the machine a release without the sets.
func TestVMAllDrivers(t *testing.T) {
	lane.Long(t, 6, lane.VM)
	ctx := progress.NewContext(t.Context(), progress.New(t.Output()))
	builder, err := image.New(ctx, image.Options{Repo: "../..", Out: t.TempDir(), With: []string{"all"}})
	must(t, err)
	all, err := builder.Image(ctx, false)
	must(t, err)
	r := newReleases(t, vary(t, builtImage(t), variant.Variant{Version: nextVersion}))
	m := newSignageVM(t, all, fmt.Sprintf("cairn: {upgrade: {source: %s}}", r.url),
		"-drive", "if=none,id=xfs,format=raw,file="+xfsDisk(ctx, t), "-device", "virtio-blk-pci,drive=xfs")
	power(t, m)
	cluster, err := Access(within(t, bootLimit), m, all, m.o.Dir)
	must(t, err)
	must(t, cluster.WaitNodeReady(within(t, bootLimit), m.Name()))
	useDevices(t, m, cluster, all.HelloTag)
	lacks(t, showsStatus(t, m, "PROCESS"), "DEVICES WHOSE DRIVER")

	const lost = `virtio_gpu \(set graphics\), used by PCI 1af4:1050 display controller`
	fails(t, m, "cairnctl upgrade", lost)
	if sent := r.sent.Load(); sent > 1<<20 {
		t.Errorf("the machine downloaded %d bytes of the release that it refused", sent)
	}
	showsProblem(t, m, problem.UpgradeStalled, lost)
	matches(t, "the plan", answers(t, m, "cairnctl upgrade --dry-run --drop-drivers all", "It drops the driver "+lost),
		`snd_hda_intel \(set sound\)`, `vcan \(set can\), used by the network interface vcan0`, "restart into the new release")
}

// xfsDisk returns the path of a disk with an empty XFS.
func xfsDisk(ctx context.Context, t *testing.T) string {
	t.Helper()
	tools, err := thirdparty.DebianTree(ctx, "xfsprogs")
	must(t, err)
	path := filepath.Join(t.TempDir(), "xfs.img")
	if out, err := debian.Command(ctx, tools, "usr/sbin/mkfs.xfs", "-L", "video", "-d", "file,size=300m,name="+path).CombinedOutput(); err != nil {
		t.Fatalf("mkfs.xfs: %v\n%s", err, out)
	}
	return path
}

// deviceScript is what the pod of useDevices does. It keeps running, so that what it has opened stays in use.
const deviceScript = `
exec 3<>/dev/dri/card0 4<>/dev/snd/controlC0 5>/dev/snd/pcmC0D0p
ip link add vcan0 type vcan
ip link set vcan0 up
/tools/canecho vcan0
mkdir /video
mount -t xfs /dev/vdb /video
echo frame > /video/1
umount /video
mount -t xfs /dev/vdb /video
echo "has used all, and read a $(cat /video/1)"
exec sleep 86400
`

// useDevices runs deviceScript in a pod.
func useDevices(t *testing.T, m *VM, cluster *Cluster, helloTag string) {
	t.Helper()
	dir := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-o", dir, "./testdata/canecho")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build canecho: %v\n%s", err, out)
	}
	files := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer files.Close()
	url := strings.Replace(files.URL, "127.0.0.1", "10.0.2.2", 1) // QEMU's name for this machine
	command(t, m, "mkdir /var/lib/tools && cd /var/lib/tools && wget -q "+url+"/canecho && chmod +x canecho")

	container := corev1.Container{
		Name: "devices", Image: helloTag, ImagePullPolicy: corev1.PullNever, Command: []string{"/bin/busybox", "sh", "-exc", deviceScript},
		SecurityContext: &corev1.SecurityContext{Privileged: new(true), RunAsUser: new(int64(0))},
		VolumeMounts:    []corev1.VolumeMount{{Name: "tools", MountPath: "/tools", ReadOnly: true}},
	}
	spec := corev1.PodSpec{
		HostNetwork: true, RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{container},
		Volumes: []corev1.Volume{{Name: "tools", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/var/lib/tools"}}}},
	}
	must(t, cluster.addPod(within(t, bootLimit), metav1.NamespaceSystem, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "devices"}, Spec: spec}))
	pods := cluster.CoreV1().Pods(metav1.NamespaceSystem)
	must(t, poll(within(t, 5*time.Minute), "the pod has used the devices", func(ctx context.Context) (bool, error) {
		log, err := pods.GetLogs("devices", &corev1.PodLogOptions{}).DoRaw(ctx)
		if pod, err := pods.Get(ctx, "devices", metav1.GetOptions{}); err == nil && pod.Status.Phase == corev1.PodFailed {
			t.Fatalf("the pod failed: %+v\n%s", pod.Status.ContainerStatuses, log)
		}
		return strings.Contains(string(log), "has used all, and read a frame"), fmt.Errorf("its log (%v):\n%s", err, log)
	}))
}
