package encryption

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/slot"
)

// Stage says why a data partition may lack a header.
type Stage string

// The stages. A partition in use has none.
const (
	// Formatting says that the first encryption has begun, and that the partition has no data. No other partition is ever formatted.
	Formatting Stage = "formatting"
	// Retired says that the owner has given the disk up. Its keys are destroyed, or the next boot overwrites its data.
	Retired Stage = "retired"
)

// Mark is the sector on CAIRN_SYS that GRUB and init read before the partition is unlocked. Whoever holds the disk can change it.
// That can keep the machine from starting, and never reveals the key. A plain machine has the zero value.
type Mark struct {
	Sealed bool // GRUB adds SealedArgument
	Stage  Stage
	// Restarts counts how often init has restarted the machine in the hope that the TPM releases the key.
	Restarts int
	// Refusals counts the first encryptions whose key the TPM has not released.
	Refusals int
}

// ReadMark returns the mark. What is damaged counts as zero, as it does for GRUB.
func (v Volume) ReadMark() Mark {
	data, _ := v.System.Read(bootargs.EncryptionFile)
	vars, _ := slot.DecodeBlock(data)
	restarts, _ := strconv.Atoi(vars["restarts"])
	refusals, _ := strconv.Atoi(vars["refusals"])
	return Mark{Sealed: vars["sealed"] == "yes", Stage: Stage(vars["stage"]), Restarts: restarts, Refusals: refusals}
}

// WriteMark replaces the mark durably, unless it is m already.
func (v Volume) WriteMark(m Mark) error {
	if v.ReadMark() == m {
		return nil
	}
	sealed := "no"
	if m.Sealed {
		sealed = "yes"
	}
	data, err := slot.EncodeBlock(slot.Size,
		slot.Variable{Name: "stage", Value: string(m.Stage)}, slot.Variable{Name: "sealed", Value: sealed},
		slot.Variable{Name: "restarts", Value: strconv.Itoa(m.Restarts)}, slot.Variable{Name: "refusals", Value: strconv.Itoa(m.Refusals)})
	if err != nil {
		return err
	}
	return v.put(bootargs.EncryptionFile, data)
}

// ClearWatchdog removes the steps by which GRUB arms a watchdog. GRUB would measure them, and the TPM would refuse.
func (v Volume) ClearWatchdog() error {
	empty, err := slot.EncodeBlock(slot.Size)
	if err != nil {
		return err
	}
	return v.put(bootloader.Watchdog, empty)
}

// put overwrites a file on CAIRN_SYS in place, unless it holds data already.
func (v Volume) put(name string, data []byte) error {
	if now, _ := v.readSystem(name); bytes.Equal(now, data) { // an unreadable file may still be writable
		return nil
	}
	if err := v.System.Do(true, func() error { return v.System.Overwrite(name, data) }); err != nil {
		return fmt.Errorf("write %s on CAIRN_SYS: %w", name, err)
	}
	return nil
}
