package site

import (
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/machine/hardware"
	"github.com/cairn-os/cairn/pkg/problem"
)

// own describes this machine.
type own struct {
	name, role  string
	model       string
	crash       string // the newest that the kernel has left a record of
	usedPercent int    // as last reported
}

// newOwn reads what does not change until the next boot.
func newOwn(root, name, role string) *own {
	o := &own{name: name, role: role, model: hardware.Model(root)}
	records, _ := crashlog.List(filepath.Join(root, crashlog.Kept)) // a report does without them
	for _, r := range records {
		if r.Kind == crashlog.Panic {
			o.crash = "the kernel crashed before the boot of " + r.Moved.UTC().Format(time.DateOnly) + ": " + r.Line
		}
	}
	return o
}

// report returns that of this machine alone.
func (o *own) report(st status.Status) fleet.Report {
	h := st.Hardware
	o.usedPercent = usedPercent(h, o.usedPercent)
	m := fleet.Machine{
		Name: o.name, Role: o.role, Ready: st.Node != nil && st.Node.Ready, Version: st.Release.Version, Architecture: runtime.GOARCH,
		Address: firstAddress(st.Addresses), Model: o.model, Serial: h.Serial, MemoryBytes: h.MemoryBytes,
		DiskBytes: h.DiskBytes, DiskUsedPercent: o.usedPercent, LastFailure: o.lastFailure(st),
	}
	if st.Backup != nil && st.Backup.Last != nil {
		m.LastBackup = st.Backup.Last.Time
	}
	// Whoever reads the report knows better how the link is.
	ofLink := []problem.Code{problem.HubApprovalPending, problem.HubUnreachable, problem.HubTokenRefused, problem.HubKeyWrong}
	problems := st.Problems.Where(func(p problem.Problem) bool { return !slices.Contains(ofLink, p.Code) })
	return fleet.Report{Machines: []fleet.Machine{m}, Problems: on(o.name, problems)}
}

// on returns problems as those of a machine.
func on(machine string, problems problem.List) (all []fleet.Problem) {
	for _, p := range problems {
		all = append(all, fleet.Problem{Problem: p, Machine: machine})
	}
	return all
}

func (o *own) lastFailure(st status.Status) string {
	failures := []string{st.Rollback, o.crash}
	if st.Watchdog != nil && st.Watchdog.CausedReset {
		failures = slices.Insert(failures, 0, "the machine hung, and its watchdog restarted it")
	}
	return strings.Join(slices.DeleteFunc(failures, func(text string) bool { return text == "" }), "; ")
}

// usedPercent returns the nearest step of five. It keeps the last one a little longer, or a disk between two steps would change all day.
func usedPercent(h status.Hardware, last int) int {
	const step = 5
	if h.DiskBytes <= 0 {
		return last
	}
	used := int(100 - 100*h.DiskFreeBytes/h.DiskBytes)
	if max(used-last, last-used) < step-1 {
		return last
	}
	return (used + step/2) / step * step
}

// firstAddress prefers IPv4.
func firstAddress(all []status.Address) (first string) {
	for _, a := range all {
		switch prefix, err := netip.ParsePrefix(a.Prefix); {
		case err != nil:
		case prefix.Addr().Is4():
			return prefix.Addr().String()
		case first == "":
			first = prefix.Addr().String()
		}
	}
	return first
}
