package offline

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
	"github.com/cairn-os/cairn/pkg/layout"
)

func newCA(t *testing.T) []byte {
	t.Helper()
	ca, _, err := cert.GenerateSelfSignedCertKey("ca", nil, nil)
	must(t, err)
	return ca
}

// savedFiles returns the files of a machine that has saved a record with a Secret.
func savedFiles(t *testing.T, ca []byte) (Files, record) {
	t.Helper()
	disk := t.TempDir()
	f := Files{Node: "till", CAFile: filepath.Join(disk, "ca.crt"), RunDir: t.TempDir(), Disk: filepath.Join(disk, FileName), Keep: KeepAll}
	must(t, os.WriteFile(f.CAFile, ca, 0o600))
	r := knowing(t, till, named(secrets, "shop", "pin"), &corev1.Secret{ObjectMeta: meta("pin")})
	must(t, f.save(r))
	return f, r
}

func started(f Files, removed bool) *Keeper {
	return New(Options{Files: f, Log: discard, Removed: func() bool { return removed }, Reserve: func(podaddress.ByPod) error { return nil }})
}

func hasSecret(r record) bool {
	_, known := r.answer(named(secrets, "shop", "pin"))
	return known
}

func TestRecordAtBoot(t *testing.T) {
	ca, other := newCA(t), newCA(t)
	rewrite := func(path string, change func([]byte) []byte) {
		data, err := os.ReadFile(path)
		must(t, err)
		must(t, os.WriteFile(path, change(data), 0o600))
	}
	for _, c := range []struct {
		name                        string
		change                      func(*Files)
		removed, used, kept, secret bool
	}{
		{name: "unchanged", change: func(*Files) {}, used: true, kept: true, secret: true},
		{name: "a new CA beside the old one", used: true, kept: true, secret: true,
			change: func(f *Files) { rewrite(f.CAFile, func(old []byte) []byte { return append(other, old...) }) }},
		{name: "no longer with Secrets", change: func(f *Files) { f.Keep = KeepNoSecrets }, used: true, kept: true},
		{name: "switched off", change: func(f *Files) { f.Keep = KeepNothing }},
		{name: "removed from the cluster", change: func(*Files) {}, removed: true},
		{name: "another name", change: func(f *Files) { f.Node = "other" }, kept: true, secret: true},
		{name: "another cluster", change: func(f *Files) { rewrite(f.CAFile, func([]byte) []byte { return other }) }, kept: true, secret: true},
		{name: "cut short", change: func(f *Files) { rewrite(f.Disk, func(d []byte) []byte { return d[:len(d)-3] }) }},
		{name: "a flipped bit", change: func(f *Files) { rewrite(f.Disk, func(d []byte) []byte { d[len(d)/2] ^= 1; return d }) }},
		{name: "empty", change: func(f *Files) { rewrite(f.Disk, func([]byte) []byte { return nil }) }},
	} {
		f, _ := savedFiles(t, ca)
		f.RunDir = t.TempDir()
		c.change(&f)
		used := started(f, c.removed).HasRecord()
		onDisk, err := readRecord(f.Disk)
		if used != c.used || (err == nil) != c.kept || hasSecret(onDisk) != c.secret {
			t.Errorf("%s: used %v, on the disk %v, with the Secret %v; want %v, %v, %v", c.name, used, err == nil, hasSecret(onDisk), c.used, c.kept, c.secret)
		}
	}
}

func TestRestoredClusterHasNoRecord(t *testing.T) {
	for replaced, stays := range map[string]bool{layout.StoreDir: false, layout.StaticPodDir: true} {
		root, path := t.TempDir(), strings.TrimPrefix(replaced, layout.StateDir+"/")
		file := filepath.Join(root, layout.NodeDir, FileName)
		must(t, errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), till.write(file), os.MkdirAll(filepath.Join(root, restore.Dir, path), 0o700)))
		must(t, restore.Plan{Ready: true, Paths: []string{path}}.PlaceFiles(root))
		if _, err := readRecord(file); (err == nil) != stays {
			t.Errorf("after a restore of %s, reading the record: %v; want it to stay: %v", path, err, stays)
		}
	}
}

func TestRestartUsesOnlyMemory(t *testing.T) {
	f, r := savedFiles(t, newCA(t))
	f.Keep = KeepNoSecrets
	started(f, false)
	must(t, f.save(r))
	if k := started(f, false); !k.HasRecord() || !hasSecret(k.last) {
		t.Error("a process that restarts has forgotten the Secret")
	}
	must(t, os.Remove(f.memory())) // as after a handover
	if started(f, false).HasRecord() {
		t.Error("a process that restarts has returned to the record on the disk")
	}
}

// TestIdleClusterWritesNothing changes all that a cluster changes by itself.
func TestIdleClusterWritesNothing(t *testing.T) {
	f, _ := savedFiles(t, newCA(t))
	at := func(second int64, version string) record {
		m := meta("a")
		m.ResourceVersion, m.ManagedFields = version, []metav1.ManagedFieldsEntry{{Manager: version}}
		pod := &corev1.Pod{ObjectMeta: m, Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{RestartCount: int32(second)}}}}
		m.Annotations = map[string]string{"cairn-os.io/problems": version}
		node := &corev1.Node{ObjectMeta: m, Status: corev1.NodeStatus{
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, LastHeartbeatTime: metav1.Unix(second, 0)}},
			Images:     []corev1.ContainerImage{{SizeBytes: second}},
		}}
		return knowing(t, knowing(t, till, podsOf("till"), pod), query{Resource: nodes}, node)
	}
	must(t, f.save(at(1, "100")))
	before, err := os.Stat(f.Disk)
	must(t, err)
	must(t, f.save(at(3600, "900")))
	if after, err := os.Stat(f.Disk); err != nil || !os.SameFile(before, after) {
		t.Errorf("the record was written again: %v", err)
	}
}
