package runner

import (
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestVMRetire retires a machine that is not encrypted. The power is cut while it overwrites its data.
func TestVMRetire(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{Config: []byte("cairn: {" + idleAgent + ", environment: {PIN: planted-in-the-seed}}")})
	power(t, m)
	shows(t, m, "cairnctl config show", `PIN`)
	does(t, m, "echo planted-in-the-data > /var/sales; sync")
	command(t, m, "cairnctl reset --retire --yes")
	expect(t, m, `RETIRE: the seed and all data`, `retire: \d+% of`)
	must(t, m.Kill())
	power(t, m)
	expect(t, m, `retire: done`)
	<-m.Done()
	wantSilentDisk(t, m.Disk(), "planted-in-the-")
	power(t, m)
	expect(t, m, `this machine is retired`)
}
