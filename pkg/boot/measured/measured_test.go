package measured

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

func bootOf(release byte, line string) Boot {
	return Boot{
		Loader:      Loader{Shim: tpm.Digest{1}, GRUB: tpm.Digest{2}},
		Release:     Release{KernelImage: tpm.Digest{3, release}, Kernel: tpm.Digest{4, release}, Initramfs: tpm.Digest{5, release}},
		CommandLine: line,
	}
}

// logOf returns the events of a boot, in the order that OVMF and shim give them.
func logOf(b Boot) []tpm.Event {
	d := b.digests()
	return []tpm.Event{
		{PCR: 0, Digest: tpm.Digest{10}}, {PCR: 2, Digest: tpm.Digest{11}}, {PCR: 4, Digest: tpm.Digest{12}, Data: []byte("Calling EFI Application")},
		{PCR: 4, Digest: d[partShim]}, {PCR: 4, Digest: d[partGRUB]}, {PCR: 9, Digest: d[partKernel]}, {PCR: 4, Digest: d[partKernelImage]},
		{PCR: 9, Digest: d[partInitramfs]}, {PCR: 9, Digest: d[partCommandLine]}, {PCR: 9, Digest: d[partInitramfs]},
	}
}

func replay(log []tpm.Event) tpm.State {
	state := tpm.State{2: {}, 4: {}, 9: {}, LockPCR: {}}
	for _, e := range log {
		if e.PCR != 0 {
			state.Extend(e.PCR, e.Digest)
		}
	}
	return state
}

func TestPredictsAnotherRelease(t *testing.T) {
	running, next := bootOf(1, "cairn.slot=a"), bootOf(2, "cairn.slot=b")
	now := replay(logOf(running))
	now.Extend(LockPCR, tpm.Digest{1})
	template, err := Learn(logOf(running), now, running)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(replay(logOf(next)), template.Predict(next)); diff != "" {
		t.Error(diff)
	}
}

func TestLearnRefuses(t *testing.T) {
	running := bootOf(1, "cairn.slot=a")
	without := func(part Part) []tpm.Event {
		return slices.DeleteFunc(logOf(running), func(e tpm.Event) bool { return e.Digest == running.digests()[part] })
	}
	detour := append(logOf(running), tpm.Event{PCR: 4, Data: []byte("Returning from EFI Application from Boot Option")})
	for want, log := range map[string][]tpm.Event{
		"not measured the shim": without(partShim), "not measured the GRUB": without(partGRUB), "not measured the kernel": without(partKernel),
		"not measured the initramfs": without(partInitramfs), "not measured the command line": without(partCommandLine), "another boot device": detour,
	} {
		if _, err := Learn(log, replay(log), running); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Learn() = %v; want %q", err, want)
		}
	}
	if _, err := Learn(logOf(running), replay(detour), running); err == nil || !strings.Contains(err.Error(), "value of PCR 4") {
		t.Errorf("Learn() of a log that hides an event = %v; want a refusal", err)
	}
}

// ipxe is the event of a program that the firmware has loaded by PXE. Its device path is a MAC and the end.
var ipxe = tpm.Event{PCR: 4, Digest: tpm.Digest{13}, Data: slices.Concat(
	make([]byte, 24), []byte{41, 0, 0, 0, 0, 0, 0, 0}, []byte{3, 11, 37, 0}, make([]byte, 33), []byte{0x7f, 0xff, 4, 0})}

func TestStartByNetwork(t *testing.T) {
	running := bootOf(1, "cairn.slot=a")
	log := slices.Insert(logOf(running), 3, ipxe)
	if _, err := Learn(log, replay(log), running); !errors.Is(err, ErrDetour) || !ByNetwork(log) {
		t.Errorf("Learn() = %v, and ByNetwork() = %v; want a detour by the network", err, ByNetwork(log))
	}
	optionROM := ipxe
	optionROM.PCR = 2
	if Detour(append(logOf(running), optionROM)) {
		t.Error("Detour() = true for the driver of a network card")
	}
}

func FuzzAuthenticode(f *testing.F) {
	program := make([]byte, 512)
	program[0x3c] = 0x40
	copy(program[0x40:], "PE")
	copy(program[0x58:], "\x0b\x02")
	program[0x58+61] = 2 // the headers have 512 bytes
	f.Add(program)
	f.Fuzz(func(t *testing.T, program []byte) {
		if digest, err := authenticode(program); (err == nil) == (digest == tpm.Digest{}) {
			t.Errorf("authenticode() = %x, %v", digest, err)
		}
	})
}
