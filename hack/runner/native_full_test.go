package runner

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestNativeFullVar fills a /var of 2 GiB in three ways. Each time the machine reboots and loses its power, and then its owner
// follows the status's remedy.
func TestNativeFullVar(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	t.Run("pod", func(t *testing.T) {
		t.Parallel()
		s := newSmallServer(t, 231)
		s.fillByPod(`for size in 1G 256M 64M 16M 4M 1M 64K 4K; do while fallocate -l $size $size-$((n=n+1)); do :; done; done`)
		s.remedyFinds(s.outlasts(problem.StoreDiskFull), "_default_hoard")
		s.deleteHoard()
	})
	t.Run("inodes", func(t *testing.T) {
		t.Parallel()
		s := newSmallServer(t, 232)
		s.fillByPod(`while true > $((n=n+1)); do :; done`)
		s.remedyFinds(s.outlasts(problem.StoreNoInodes), "_default_hoard")
		s.deleteHoard()
	})
	t.Run("ConfigMaps", func(t *testing.T) {
		t.Parallel()
		s := newSmallServer(t, 233)
		does(t, s, "kubectl create namespace prices; kubectl create namespace empty")
		written := s.fillByConfigMaps("prices")
		p := s.outlasts(problem.StoreAtQuota)
		answers(t, s, "kubectl get configmaps -n prices -o name"+countLines("list-"), fmt.Sprintf("^%d$", written))
		fails(t, s, "kubectl create configmap more", "database space exceeded")
		fails(t, s, "kubectl create namespace prices", "already exists")

		t.Log("the shop runs at the quota, and can be taken down")
		must(t, s.api().ServeHello(within(t, patience(s)), s.machine(), builtImage(t).HelloTag, func(string) {}))
		does(t, s, "kubectl delete pod -l app=hello; kubectl scale deployment hello --replicas=0; kubectl delete namespace empty")
		shows(t, s, "kubectl get pods -l app=hello --field-selector=status.phase=Running -o name", "^$")
		showsProblem(t, s, problem.StoreAtQuota)

		s.remedyFinds(p, "list-0")
		does(t, s, "kubectl delete namespace prices; kubectl scale deployment hello --replicas=1")
		s.recovers()
	})
}

// TestNativeFullVolume has one pod fill the disk until the kubelet evicts the others. Their volumes, the trash and their image stay.
func TestNativeFullVolume(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	s := newSmallServer(t, 234)
	does(t, s, "kubectl label node small-234 shop=7")
	does(t, s, "kubectl apply -f -", salesClaim, tillWith("till", "sales"), strings.ReplaceAll(salesClaim, "sales", "menu"), tillWith("board", "menu"))
	for _, pod := range []string{"deploy/till", "deploy/board"} {
		shows(t, s, inPod(pod, "echo runs"), "^runs$")
		doesInPod(t, s, pod, "echo rolls > /data/kept")
	}
	does(t, s, "kubectl delete deploy/board pvc/menu")
	shows(t, s, "cairnctl volumes", `default +menu .* deleted `)

	s.fillByPod(`for size in 1G 256M 64M 16M 4M 1M 64K 4K; do while fallocate -l $size $size-$((n=n+1)); do :; done; done`)
	showsProblem(t, s, problem.VolumeOverCapacity, "default/hoard.*capacity is 1Mi.*less than 10%")
	showsProblem(t, s, problem.NodePressure)
	shows(t, s, "crictl ps -q | wc -l", "^0$")
	answers(t, s, "cat /var/lib/cairn/storage/*_sales/kept /var/lib/cairn/storage/.trash/*/*_menu/kept", "^rolls\nrolls$")
	answers(t, s, "crictl images", "hello")
	does(t, s, `kubectl patch configmap sales -p '{"data": {"last": "1"}}'`)

	s.deleteHoard()
	shows(t, s, "cat /var/lib/cairn/storage/.trash/*/*_menu/kept", "^rolls$")
	shows(t, s, inPod("deploy/till", "cat /data/kept"), "^rolls$")

	t.Log("A volume beyond its claim on a disk with room is a warning, and its remedy works.")
	does(t, s, `kubectl get pvc sales -o jsonpath={.spec.volumeName} | xargs kubectl patch pv -p '{"spec":{"capacity":{"storage":"1Mi"}}}'`)
	doesInPod(t, s, "deploy/till", "head -c 3000000 /dev/zero > /data/big")
	s.remedyFinds(showsProblem(t, s, problem.VolumeOverCapacity, "default/sales"), "patched")
	awaitProblems(t, s, "cairnctl", func(all problem.List) error { return unless(!all.Has(problem.VolumeOverCapacity), "there are %v", all) })
}

// smallServer is a server that is alone, with an ext4 of its own as /var.
type smallServer struct {
	host
	t     *testing.T
	fleet *fleet
	spec  fleetSpec
	image string
	sales int // the last number that the API has acknowledged
}

// newSmallServer starts the server at 10.88.0.NUMBER with the demonstration.
func newSmallServer(t *testing.T, number int) *smallServer {
	t.Helper()
	spec := first(fmt.Sprint("small-", number), fmt.Sprint("10.88.0.", number))
	f := newFleet(t, spec)
	s := &smallServer{host: f.at(spec.name), t: t, fleet: f, spec: spec, image: filepath.Join(f.dir, "var.img")}
	must(t, os.MkdirAll(s.dir(), 0o755))
	// A partition that has grown keeps 1 % for the system.
	s.do("mke2fs", append(partition.DataOptions("offset=0"), "-m", "1", s.image, "2G")...)
	s.do("mount", "-o", "loop", s.image, s.dir())
	t.Cleanup(func() { must(t, unix.Unmount(s.dir(), unix.MNT_DETACH)) }) // the machine has a mount of its own
	check(within(t, patience(s)), t, f.mustStart(spec), builtImage(t), t.TempDir())
	does(t, s, "kubectl create configmap sales --from-literal=last=0")
	return s
}

func (s *smallServer) dir() string      { return filepath.Join(s.fleet.dir, s.spec.name, "var") }
func (s *smallServer) machine() *Native { return s.fleet.machine(s.spec.name) }
func (s *smallServer) api() *Cluster {
	return s.fleet.access(within(s.t, patience(s)), s.t, s.spec.name)
}

// do runs a program on the build machine.
func (s *smallServer) do(program string, args ...string) string {
	s.t.Helper()
	out, err := child.Output(exec.CommandContext(s.t.Context(), program, args...))
	must(s.t, err)
	return string(out)
}

// fillByPod runs a script again and again in a volume, so that it also takes what the store releases. The pod is not root, who has
// ext4's reserved blocks here.
func (s *smallServer) fillByPod(script string) {
	s.t.Helper()
	does(s.t, s, "kubectl apply -f -",
		"{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: hoard}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
		fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: hoard}
spec:
  securityContext: {runAsUser: 1000}
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: hoard}}]
  containers:
  - {name: hoard, image: %q, workingDir: /data, volumeMounts: [{name: data, mountPath: /data}], command: [/bin/busybox, sh, -c, %q]}`,
			builtImage(s.t).HelloTag, strings.ReplaceAll("n=0; while :; do "+script+"; sleep 1; done 2>/dev/null", "$", "$$")))
}

// fillByConfigMaps creates ConfigMaps of 900 kB until the store refuses one, and returns how many it has acknowledged.
func (s *smallServer) fillByConfigMaps(namespace string) int {
	s.t.Helper()
	maps, list := s.api().CoreV1().ConfigMaps(namespace), make([]byte, 900_000)
	for n := range 100 {
		rand.Read(list)
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("list-", n)}, BinaryData: map[string][]byte{"list": list}}
		_, err := maps.Create(within(s.t, patience(s)), m, metav1.CreateOptions{})
		if err != nil && strings.Contains(err.Error(), "database space exceeded") {
			s.t.Logf("%d ConfigMaps were accepted:\n%s", n, does(s.t, s, "cairnctl store status; df -m /var; ps -o rss,args | grep -E 'cairn-(store|kube control)'"))
			return n
		}
		must(s.t, err)
	}
	s.t.Fatal("the store has accepted more than a 32nd of its disk")
	return 0
}

// outlasts waits for a problem, and then reboots the machine and cuts its power. Each time the API must come back with all that it
// has acknowledged, and the status must show the problem, which outlasts returns.
func (s *smallServer) outlasts(code problem.Code) problem.Problem {
	t := s.t
	t.Helper()
	p := showsProblem(t, s, code)
	for _, stop := range []func(){s.reboot, s.cutPower} {
		t.Log(p, "\n"+does(t, s, "df -m /var; df -i /var"))
		for range 5 {
			s.sales++
			does(t, s, fmt.Sprintf(`kubectl patch configmap sales -p '{"data": {"last": "%d"}}'`, s.sales))
		}
		stop()
		m := s.fleet.mustStart(s.spec)
		shows(t, s, "kubectl get --raw /readyz", "^ok$")
		t.Logf("the API is ready %s after power-on", time.Since(m.PowerOn()).Round(time.Second))
		answers(t, s, "kubectl get configmap sales -o jsonpath={.data.last}", fmt.Sprintf("^%d$", s.sales))
		p = showsProblem(t, s, code)
	}
	return p
}

func (s *smallServer) reboot() {
	s.t.Helper()
	does(s.t, s, "cairnctl reboot")
	_, _, err := s.machine().Console().Wait(within(s.t, patience(s)), regexp.MustCompile(` ended: code 3$`), 0)
	must(s.t, err)
	s.fleet.kill(s.spec.name)
}

// cutPower ends the machine, and drops all that it has not flushed to its disk.
func (s *smallServer) cutPower() {
	t := s.t
	t.Helper()
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN of linux/ext4.h
	dir, err := os.Open(s.dir())
	must(t, err)
	must(t, errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, noLogFlush), dir.Close()))
	s.fleet.kill(s.spec.name)
	must(t, unix.Unmount(s.dir(), unix.MNT_DETACH))
	must(t, pollSlowly(within(t, patience(s)), "the file system is closed", func(context.Context) error {
		devices := s.do("losetup", "--associated", s.image)
		return unless(devices == "", "it has %s", devices)
	}))
	s.do("mount", "-o", "loop", s.image, s.dir())
}

// remedyFinds runs the command that a problem's remedy quotes, which must name the culprit.
func (s *smallServer) remedyFinds(p problem.Problem, culprit string) {
	s.t.Helper()
	quoted := strings.Split(p.Remedy, "`")
	if len(quoted) != 3 {
		s.t.Fatalf("the remedy of %s quotes no single command: %s", p.Code, p.Remedy)
	}
	answers(s.t, s, quoted[1], culprit)
}

func (s *smallServer) deleteHoard() {
	s.t.Helper()
	does(s.t, s, "kubectl delete pod hoard --ignore-not-found; kubectl delete pvc hoard")
	remedy := showsProblem(s.t, s, problem.VolumeTrashInTheWay, "default/hoard").Remedy
	does(s.t, s, strings.Split(remedy, "`")[1]+" --yes")
	s.recovers()
}

// recovers waits until the machine is healthy, accepts new objects and serves the demonstration.
func (s *smallServer) recovers() {
	s.t.Helper()
	began := time.Now()
	showsHealthy(s.t, s)
	s.t.Logf("healthy after %s", time.Since(began).Round(time.Second))
	does(s.t, s, "kubectl create configmap more")
	must(s.t, s.api().ServeHello(within(s.t, patience(s)), s.machine(), builtImage(s.t).HelloTag, func(string) {}))
}
