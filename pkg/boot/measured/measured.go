// Package measured predicts what a PC's TPM will have measured when init runs, so that a key can be sealed to a boot that has
// not happened yet.
//
// It does not model the firmware. Learn takes the event log of a real boot, and finds in it the digests of Cairn's own files.
// Predict exchanges those, keeps all other events, and replays the log.
package measured

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"unicode/utf16"

	"github.com/cairn-os/cairn/pkg/linux/efi"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

// LockPCR is zero when init starts. Init extends it after unsealing, so that nothing later in that boot gets the key.
const LockPCR = 15

// PCRs returns those that a key is sealed to: option ROMs; shim, GRUB and the kernel; kernel, initramfs and command line; and
// LockPCR. PCRs 0, 1 and 7 are left out, because updates of the firmware and of dbx change them.
func PCRs() []uint { return []uint{2, 4, 9, LockPCR} }

// Part names something of Cairn's that a boot measures.
type Part string

// The parts of a Boot.
const (
	partShim        Part = "shim"
	partGRUB        Part = "GRUB"
	partKernelImage Part = "kernel image"
	partKernel      Part = "kernel"
	partInitramfs   Part = "initramfs"
	partCommandLine Part = "command line"
)

// Boot is one way to start the machine.
type Boot struct {
	Loader      Loader
	Release     Release
	CommandLine string // as in /proc/cmdline
}

func (b Boot) digests() map[Part]tpm.Digest {
	var line []byte // the kernel measures it as UEFI passes it on, without the final zero
	for _, unit := range utf16.Encode([]rune(b.CommandLine)) {
		line = binary.LittleEndian.AppendUint16(line, unit)
	}
	return map[Part]tpm.Digest{
		partShim: b.Loader.Shim, partGRUB: b.Loader.GRUB, partKernelImage: b.Release.KernelImage, partKernel: b.Release.Kernel,
		partInitramfs: b.Release.Initramfs, partCommandLine: sha256.Sum256(line),
	}
}

// Step is one measurement of a Template: of a Part, or else of a fixed Digest.
type Step struct {
	PCR    uint       `json:"pcr"`
	Part   Part       `json:"part,omitempty"`
	Digest tpm.Digest `json:"digest,omitzero"`
}

// Template is how one machine measures a boot.
type Template []Step

// ErrDetour says that the firmware tried another boot device before this disk. Such a boot measures more than a usual one.
var ErrDetour = errors.New("the firmware tried another boot device first; put this disk first in its boot order")

// Detour reports whether the log is that of a boot with ErrDetour.
func Detour(log []tpm.Event) bool {
	return slices.ContainsFunc(log, func(e tpm.Event) bool {
		return isDownload(e) || e.PCR == 4 && bytes.HasPrefix(e.Data, []byte("Returning from EFI Application"))
	})
}

// ByNetwork reports whether the log has the detour in which a program from the network, such as iPXE, starts the disk. The firmware's
// current boot entry is then that of the network.
func ByNetwork(log []tpm.Event) bool { return slices.ContainsFunc(log, isDownload) }

// isDownload reports whether e measures a program from the network. Its data are then a UEFI_IMAGE_LOAD_EVENT: three numbers, the
// size of a device path, and that path.
func isDownload(e tpm.Event) bool {
	const sizeAt, pathAt = 24, 32
	if e.PCR != 4 || len(e.Data) < pathAt {
		return false
	}
	path := e.Data[pathAt:]
	return binary.LittleEndian.Uint64(e.Data[sizeAt:]) <= uint64(len(path)) && efi.IsDownload(path)
}

// Direct returns t without the programs that came from the network in the boot with this log.
func (t Template) Direct(log []tpm.Event) Template {
	return slices.DeleteFunc(slices.Clone(t), func(s Step) bool {
		return slices.ContainsFunc(log, func(e tpm.Event) bool { return isDownload(e) && s == Step{PCR: e.PCR, Digest: e.Digest} })
	})
}

// Learn returns the template of the running boot. now are the values of PCRs. It fails unless the log explains those, and has
// measured each part of running: a key that is sealed to less would open for a thief's system.
func Learn(log []tpm.Event, now tpm.State, running Boot) (Template, error) {
	if Detour(log) {
		return nil, ErrDetour
	}
	digests := running.digests()
	parts := map[tpm.Digest]Part{}
	for part, digest := range digests {
		parts[digest] = part
	}
	var t Template
	for _, e := range log {
		if !slices.Contains(PCRs(), e.PCR) {
			continue
		}
		if part, ok := parts[e.Digest]; ok {
			t = append(t, Step{PCR: e.PCR, Part: part})
		} else {
			t = append(t, Step{PCR: e.PCR, Digest: e.Digest})
		}
	}
	for _, part := range slices.Sorted(maps.Keys(digests)) {
		optional := part == partKernelImage // without Secure Boot, GRUB may start the kernel without the firmware
		if !optional && !slices.ContainsFunc(t, func(s Step) bool { return s.Part == part }) {
			return nil, fmt.Errorf("this boot has not measured the %s that the disk holds", part)
		}
	}
	for pcr, value := range t.Predict(running) {
		if pcr != LockPCR && value != now[pcr] {
			return nil, fmt.Errorf("the firmware's event log does not explain the value of PCR %d; update the firmware", pcr)
		}
	}
	return t, nil
}

// Predict returns the values of PCRs when init starts in the boot b.
func (t Template) Predict(b Boot) tpm.State {
	state, digests := tpm.State{}, b.digests()
	for _, pcr := range PCRs() {
		state[pcr] = tpm.Digest{}
	}
	for _, step := range t {
		if step.Part == "" {
			state.Extend(step.PCR, step.Digest)
		} else {
			state.Extend(step.PCR, digests[step.Part])
		}
	}
	return state
}
