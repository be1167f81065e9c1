package runner

import (
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestNativeLeftovers ends a machine in the middle of a backup and of the check of another. Nothing of them outlasts the next boot.
func TestNativeLeftovers(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	spec := fleetSpec{name: "cut", address: "10.88.0.237"}
	f := newFleet(t)
	m := f.mustStart(spec)
	showsStatus(t, m, `^Healthy`)
	does(t, m, "cd /var/tmp && echo "+schedulePassphrase+" > key && head -c 50000000 /dev/urandom > /var/lib/cairn/server/static/chart")
	does(t, m, "cd /var/tmp && cairnctl backup --passphrase-file key --output-file a.age")

	// The backup is stopped as soon as it has its file. The check waits for the rest of its input.
	does(t, m, `cd /var/tmp; cairnctl backup --passphrase-file key --output-file b.age </dev/null >/dev/null 2>&1 & `+
		`until ls -l /proc/$!/fd | grep -q '/var/tmp/.*deleted'; do kill -0 $! || exit 1; done; kill -STOP $!`)
	does(t, m, `cd /var/tmp; (head -c 40000000 a.age; sleep 600) 2>/dev/null | cairnctl backup verify --key-file key - >/dev/null 2>&1 &`)
	shows(t, m, "ls /var/tmp", `^a\.age\s+cairn-scratch-\d+\s+key$`)
	f.kill(spec.name)

	f.put(spec.name, "/var/tmp/b.age.2981736451.partial", []byte("as 0.1.0 leaves it"))
	shows(t, f.mustStart(spec), "ls /var/tmp", `^a\.age\s+key$`)
}
