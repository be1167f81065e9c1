package fleetbench

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/runner"
)

// usage is what the processes of a machine use, or have used since its start.
type usage struct {
	anonymous, resident float64 // bytes
	cairnd              float64 // its part of anonymous
	seconds             float64 // of a processor
	traffic             float64 // bytes of IP packets, both ways
}

const ethernetHeader = 14

func usageOf(m *runner.Native) (u usage, err error) {
	own, err := procfs.NewFS(fmt.Sprintf("/proc/%d/root/proc", m.PID()))
	if err != nil {
		return u, err
	}
	all, err := own.AllProcs()
	if err != nil {
		return u, err
	}
	for _, p := range all {
		if err := u.count(p); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ESRCH) { // it may have ended
			return u, err
		}
	}
	if u.cairnd == 0 {
		return u, fmt.Errorf("%s runs no cairnd", m.Name())
	}
	first, err := own.Proc(1)
	if err != nil {
		return u, err
	}
	cards, err := first.NetDev()
	card := cards["eth0"]
	u.traffic = float64(card.RxBytes + card.TxBytes - ethernetHeader*(card.RxPackets+card.TxPackets))
	return u, err
}

func (u *usage) count(p procfs.Proc) error {
	stat, err := p.Stat()
	if err != nil {
		return err
	}
	memory, err := p.ProcSMapsRollup()
	if err != nil {
		return err
	}
	u.anonymous += float64(memory.Anonymous)
	u.resident += float64(memory.Rss)
	u.seconds += stat.CPUTime()
	if stat.Comm == "cairnd" {
		u.cairnd += float64(memory.Anonymous)
	}
	return nil
}
