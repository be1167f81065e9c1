package reset

import (
	"errors"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Order is what an operator asks of a machine: a Request, or its retirement.
type Order struct {
	Request
	// Retire makes the seed and the data unreadable. The machine does not boot again, so there is no Request.
	Retire bool
}

// Check returns an error if no machine can follow o.
func (o Order) Check() error {
	if o.Retire && o.KeepConfig {
		return errors.New("--retire keeps nothing; leave out --keep-config")
	}
	return nil
}

// Machine is what an Order is about.
type Machine struct {
	Hostname  string
	Encrypted bool
	Backup    *status.Backup // nil if it has no target, or cairnd does not answer
	// Erased are the volumes on its data partition, and Elsewhere those on other disks.
	Erased, Elsewhere []string
}

// AddVolumes sorts the volumes of the machine below root into Erased and Elsewhere.
func (m *Machine) AddVolumes(root string, all []volumes.Directory) {
	var data unix.Stat_t
	known := unix.Stat(filepath.Join(root, layout.StateDir), &data) == nil
	for _, d := range all {
		name := d.ClaimName()
		if d.State != volumes.Bound && d.State != volumes.Unknown {
			name += " (" + string(d.State) + ")"
		}
		var own unix.Stat_t
		if known && unix.Stat(d.Path, &own) == nil && own.Dev != data.Dev {
			m.Elsewhere = append(m.Elsewhere, name+" in "+d.Home())
		} else {
			m.Erased = append(m.Erased, name)
		}
	}
}

// Describe tells the operator what they agree to.
func (o Order) Describe(m Machine) []string {
	lines := []string{"All data of " + m.Hostname + " will be removed permanently."}
	if len(m.Erased) > 0 {
		lines = append(lines, "These volumes are erased: "+strings.Join(m.Erased, ", ")+".")
	}
	if len(m.Elsewhere) > 0 {
		lines = append(lines, "These volumes are on other disks, and stay readable there: "+strings.Join(m.Elsewhere, ", ")+".")
	}
	if m.Backup != nil && m.Backup.Last != nil {
		lines = append(lines, "The last backup left this machine "+m.Backup.Last.AgeS.Rough()+" ago.")
	} else {
		lines = append(lines, "No backup is known to have left this machine.")
	}
	switch {
	case o.Retire && m.Encrypted:
		return append(lines, "Its keys will be destroyed. It switches off, and needs a new installation.")
	case o.Retire:
		return append(lines, "It restarts, overwrites its seed and its data, and switches off. That may take hours. Then it needs a new installation.")
	case m.Encrypted && !o.KeepConfig:
		return append(lines, "It will be unlocked as its seed says. To keep later changes of cairn.encryption, use --keep-config.")
	}
	return lines
}
