// Package unlock gets the key of an encrypted data partition: from the TPM, from a Tang server, or by the recovery key.
// pkg/boot/encryption/DESIGN.md explains the whole, and decide.go has the rules.
//
// It runs before init reads any configuration, and trusts nothing that it reads from the disk.
package unlock

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/cairn-os/cairn/pkg/boot/bootentry"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/measured"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/efi"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

// ErrRestart says that the machine must restart now. The console has the reason.
var ErrRestart = errors.New("the machine must restart")

// Result is what became of the data partition. The zero value is a partition in clear.
type Result struct {
	Key []byte // the volume key; nil unless the partition is encrypted
	By  string // status.ByTPM, status.ByTang or status.ByRecoveryKey

	// Unformatted says that the first encryption was begun and must begin again. The partition holds nothing.
	Unformatted bool
	// Hopeless says why it is of no use to begin again; nil if it is.
	Hopeless error
}

// Unlocker unlocks the data partition of the disk that the machine has started from.
type Unlocker struct {
	Log    *log.Logger
	Volume encryption.Volume
	Disk   string // "sda"

	Sealed       bool // the kernel's command line has encryption.SealedArgument
	OnTrial      bool // the running slot is
	OtherOnTrial bool

	Terminals []string // on which a person may type the recovery key: "tty1"
}

// Unlock returns when the partition can be used, when ctx ends, or when it has waited long enough. In a Sealed boot the TPM
// releases nothing afterwards, unless Unlock returns an error.
func (u Unlocker) Unlock(ctx context.Context) (Result, error) {
	f := facts{mark: u.Volume.ReadMark(), ext4: holdsExt4(u.Volume.Device), askedTPM: u.Sealed, otherOnTrial: u.OtherOnTrial}
	if !f.ext4 {
		if headers := u.Volume.Headers(); len(headers) > 0 {
			f.token = &headers[0].Token
		}
	}
	var key []byte
	var refusal error
	if u.Sealed {
		key, refusal, f.lockErr = u.askTPM(f.token)
		f.unsealed = key != nil
	}
	if refusal != nil {
		u.Log.Printf("%s is locked: %v", partition.Data, refusal)
		f.detour, f.newLoader = Detour(), u.hasOldLoader(f.token.OldLoader)
	}
	switch next := decide(f); next {
	case usePlain:
		return Result{}, nil
	case useKey:
		return Result{Key: key, By: status.ByTPM}, nil
	case askOthers:
		return u.askOthers(ctx, f)
	case format:
		return Result{Unformatted: true}, nil
	case formatAgain:
		return Result{Unformatted: true}, u.Volume.WriteMark(encryption.Mark{Stage: encryption.Formatting, Refusals: f.mark.Refusals + 1})
	case giveUp: // until somebody restarts the machine
		hopeless := fmt.Errorf("the TPM has not released a new key %d times, because no two boots measure the same; update the firmware, or use cairn.encryption.tang", maxRefusals)
		return Result{Unformatted: true, Hopeless: hopeless}, errors.Join(u.Volume.EraseHeaders(), u.Volume.WriteMark(encryption.Mark{Stage: encryption.Formatting}))
	case reportRetired:
		return Result{}, errors.New("this machine is retired: `cairnctl reset --retire` has made its data unreadable")
	case reportLost:
		return Result{}, fmt.Errorf("the encrypted partition %s has lost its header, and CAIRN_SYS its copy", partition.Data)
	case restartWithout:
		return Result{}, u.restart(next, f)
	default:
		err := u.restart(next, f)
		if errors.Is(err, ErrRestart) {
			return Result{}, err
		}
		u.Log.Print(err) // CAIRN_SYS cannot be written, and the other ways do not need it
		return u.askOthers(ctx, f)
	}
}

func holdsExt4(device string) bool {
	f, err := os.Open(device)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = blockdev.Ext4Size(f)
	return err == nil
}

// askTPM tries the token, which may be nil, and then makes the TPM refuse until the next boot.
func (u Unlocker) askTPM(token *encryption.Token) (key []byte, refusal, lockErr error) {
	chip, err := u.Volume.OpenTPM()
	if err != nil {
		return nil, nil, err
	}
	defer chip.Close()
	if token != nil && len(token.TPM) > 0 {
		key, refusal = chip.Unseal(token.TPM, measured.PCRs()...)
	}
	return key, refusal, chip.Extend(measured.LockPCR, "cairn: the key is released no more")
}

// Detour reports whether the firmware has tried another boot device first.
func Detour() bool {
	events, _ := tpm.ReadLog(tpm.LogPath) // without a log nothing is known of it
	return measured.Detour(events)
}

// hasOldLoader reports whether the loader with an ID is the one to which loader.Revert goes back. One with an older
// SBAT generation does not count: the firmware may refuse it, and then nothing would start.
func (u Unlocker) hasOldLoader(id string) bool {
	if id == "" {
		return false
	}
	previous, errPrevious := loader.Previous(u.Volume.System.Path)
	installed, errInstalled := loader.Installed(u.Volume.System.Path)
	return errors.Join(errPrevious, errInstalled, previous.MayReplace(installed)) == nil && previous.ID() == id
}

// restart prepares a restart, and returns ErrRestart. Each is counted first, so that the machine cannot restart for ever.
func (u Unlocker) restart(next step, f facts) error {
	mark := f.mark
	mark.Sealed, mark.Restarts = true, mark.Restarts+1
	if next == restartWithout {
		u.Log.Printf("the TPM cannot be used: %v", f.lockErr)
		mark.Sealed, mark.Restarts = false, maxRestarts
	}
	err := u.Volume.WriteMark(mark)
	if err == nil && next == restartDirect {
		u.comeStraightBack()
	}
	if err == nil && next == revertLoader {
		system := u.Volume.System
		err = system.Do(true, func() error { return loader.Revert(system.Path) })
	}
	if err != nil {
		return fmt.Errorf("%s: %w", next, err)
	}
	u.Log.Printf("to unlock %s: %s", partition.Data, next)
	return ErrRestart
}

// comeStraightBack puts this disk first in the boot order. It prefers the entry that has just started the disk, because that one is
// known to work. After iPXE the current entry is the network's.
func (u Unlocker) comeStraightBack() {
	events, _ := tpm.ReadLog(tpm.LogPath) // Detour has read it
	if !measured.ByNetwork(events) && efi.PreferCurrent() == nil {
		return
	}
	if err := bootentry.Register(u.Disk, efi.Next); err != nil {
		u.Log.Printf("this disk cannot be put first in the boot order: %v", err)
	}
}

// RestartDirectly is for a first encryption in a boot with a Detour. It returns ErrRestart, or measured.ErrDetour if restarts have
// not helped.
func (u Unlocker) RestartDirectly() error {
	mark := u.Volume.ReadMark()
	if mark.Restarts >= maxRestarts {
		mark.Restarts = 0
		return errors.Join(measured.ErrDetour, u.Volume.WriteMark(mark))
	}
	return u.restart(restartDirect, facts{mark: mark})
}
