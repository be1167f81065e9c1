package runner

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestVMRestore backs up a machine over ssh to its owner's SSH key, and flashes a new card with the backup beside the seed.
func TestVMRestore(t *testing.T) {
	lane.Long(t, 6, lane.VM)
	built, pace := builtImage(t), newPace(t, busyPace)
	old := newTestVM(t, built, VMOptions{Pace: pace})
	power(t, old)
	expect(t, old, `node vm-1 Ready`)
	does(t, old, createSecret)
	does(t, old, "kubectl apply -f -", onClaim("sales", built.HelloTag, ""))
	doesInPod(t, old, "deploy/sales", "echo 12 rolls > /data/sold")
	// The backup fails if a file changes during the pause, so this shows that the container is frozen.
	does(t, old, inPod("deploy/sales", "while :; do echo >> /data/busy; done >/dev/null 2>&1 </dev/null &"))
	data, err := old.Run(within(t, bootLimit), "cairnctl backup --output-file - 2>/tmp/backup.log")
	t.Log(does(t, old, "cat /tmp/backup.log"))
	must(t, err)
	shows(t, old, inPod("deploy/sales", "echo running"), `^running$`)
	must(t, old.Kill())

	backup := filepath.Join(t.TempDir(), "monday.age")
	must(t, os.WriteFile(backup, []byte(data), 0o600))
	m := newTestVM(t, built, VMOptions{Pace: pace})
	configure := exec.Command(filepath.Join(built.Tree, "usr/bin/cairnctl"), "image", "configure", m.Disk(), "--backup", backup, "--backup-key", keyFile(old.o))
	if out, err := configure.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", configure, err, out)
	}
	power(t, m)
	expect(t, m, `RESTORE: reading seed/backup.age`, `the node is down: reboot`, `RESTORE: this machine takes`, `node vm-1 Ready`)
	shows(t, m, inPod("deploy/sales", "cat /data/sold"), `^12 rolls$`)
	shows(t, m, readSecret, `^4711$`)
	lacks(t, does(t, m, "ls /run/cairn/sys/seed"), "backup")
	fails(t, m, "grep -ac 'OPENSSH PRIVATE KEY' /dev/vda1", `^0\nexit 1$`)
	noPhaseFailed(t, m)
}
