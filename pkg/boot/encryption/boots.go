package encryption

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/measured"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

// SealedArgument is the word that GRUB adds to the kernel's command line if the Mark says Sealed. The key is sealed only to
// command lines that have it, so no other boot needs to touch the TPM.
const SealedArgument = "cairn.sealed"

// loaderTries is how often a new boot loader is installed before the machine gives it up.
const loaderTries = 2

// Boots are the ways to start the machine for which the TPM releases the key: each loader with each slot, each console and each
// set of arguments. Whatever changes one of these must add it here first.
type Boots struct {
	Template measured.Template `json:"template"`
	// OldTemplate stays allowed, because the boot that has replaced it may have been an exception, such as one from the boot menu.
	OldTemplate measured.Template `json:"old_template,omitempty"`

	Partitions map[slot.Slot]string `json:"partitions"` // the GUIDs of the slots' boot partitions

	Loader      Loader         `json:"loader"`
	NextLoader  *Loader        `json:"next_loader,omitempty"`  // has not started the machine yet
	LoaderTries map[string]int `json:"loader_tries,omitempty"` // by the IDs of such loaders

	// Slots must come from verified releases: a thief can put his kernel into the other slot, and wait.
	Slots     map[slot.Slot]measured.Release `json:"slots"`
	Consoles  []config.SerialConsole         `json:"consoles"`  // GRUB takes the slot's if their file is damaged
	Arguments []string                       `json:"arguments"` // GRUB may also drop them

	// Copies are the key, sealed for each of these boots. Volume.Update keeps them complete.
	Copies []tpm.Sealed `json:"copies"`
}

// Loader is a shim with its GRUB.
type Loader struct {
	ID string `json:"id"` // see loader.Files
	measured.Loader
}

func measureLoader(f loader.Files) (Loader, error) {
	digests, err := measured.MeasureLoader(f.Shim, f.GRUB)
	return Loader{ID: f.ID(), Loader: digests}, err
}

// Running is what can be seen of the running boot.
type Running struct {
	Log         []tpm.Event
	PCRs        tpm.State
	CommandLine string
	Loader      loader.Files
	Slot        slot.Slot
	Release     measured.Release
	Partitions  map[slot.Slot]string // see Boots
}

// Learn allows the loader and the release that run, as this machine measures them now. All copies of the key are sealed anew,
// because the TPM may be another one. It does not allow the console and the arguments that run: they come from outside.
func (s *State) Learn(r Running) error {
	own, err := measureLoader(r.Loader)
	if err != nil {
		return err
	}
	for word := range strings.FieldsSeq(r.Release.CommandLine) {
		if !strings.HasPrefix(word, "console=") && !slices.Contains(strings.Fields(r.CommandLine), word) {
			return fmt.Errorf("slot %s has the kernel argument %s, and this boot has not", r.Slot, word)
		}
	}
	template, err := measured.Learn(r.Log, r.PCRs, measured.Boot{Loader: own.Loader, Release: r.Release, CommandLine: r.CommandLine})
	if err != nil {
		return err
	}
	if s.TPM == nil {
		s.TPM = &Boots{Slots: map[slot.Slot]measured.Release{}}
	}
	b := s.TPM
	if !slices.Equal(b.Template, template) {
		b.OldTemplate = b.Template
	}
	b.Template, b.Partitions, b.Loader, b.NextLoader, b.Copies = template, r.Partitions, own, nil, nil
	b.Slots[r.Slot] = r.Release
	return nil
}

// AllowDirect is for a boot that the TPM has unlocked. Release 0.1.0 sealed the key of a netbooted PC to the way through iPXE, which
// needs a server. AllowDirect adds the way without it.
func (b *Boots) AllowDirect(log []tpm.Event) {
	if direct := b.Template.Direct(log); len(direct) < len(b.Template) {
		b.Template, b.OldTemplate = direct, b.Template
	}
}

// commandLine returns the kernel's command line as images/grub.cfg puts it together.
func (b *Boots) commandLine(s slot.Slot, console config.SerialConsole, arguments string) string {
	line := fmt.Sprintf("BOOT_IMAGE=/vmlinuz cairn.slot=%s cairn.bootpart=%s %s %s %s",
		s, b.Partitions[s], bootargs.WithConsole(b.Slots[s].CommandLine, console), SealedArgument, arguments)
	return strings.Join(strings.Fields(line), " ")
}

// setting is one slot with one console and one set of arguments.
type setting struct {
	slot      slot.Slot
	console   config.SerialConsole
	arguments string
}

func (b *Boots) settings() (all []setting) {
	for _, s := range slices.Sorted(maps.Keys(b.Slots)) {
		for _, console := range unique(append([]config.SerialConsole{""}, b.Consoles...)) {
			for _, arguments := range unique(append([]string{""}, b.Arguments...)) {
				all = append(all, setting{s, console, arguments})
			}
		}
	}
	return all
}

func unique[T ~string](values []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

// AllowSettings allows the console and the kernel arguments of a configuration. If the running command line is an allowed one,
// its settings stay and all others go.
func (b *Boots) AllowSettings(c config.Cairn, running string) {
	for _, s := range b.settings() {
		if b.commandLine(s.slot, s.console, s.arguments) == running {
			b.Consoles, b.Arguments = []config.SerialConsole{s.console}, []string{s.arguments}
		}
	}
	b.Consoles = unique(append(b.Consoles, config.SerialConsole(c.SerialConsole.WithSpeed())))
	b.Arguments = unique(append(b.Arguments, strings.Join(c.KernelArgs, " ")))
}

// AllowLoader allows a loader from a verified release beside the present one. It refuses one that has failed before.
func (b *Boots) AllowLoader(f loader.Files) error {
	next, err := measureLoader(f)
	if err != nil || next == b.Loader {
		return err
	}
	if b.LoaderTries[next.ID] >= loaderTries {
		return fmt.Errorf("the TPM has not released the key after it %d times, so the old loader stays", loaderTries)
	}
	if b.LoaderTries == nil {
		b.LoaderTries = map[string]int{}
	}
	b.LoaderTries[next.ID]++
	b.NextLoader = &next
	return nil
}

// SettleLoader ends the trial of NextLoader in a boot that the TPM has unlocked. That loader replaces the old one if the log shows
// it. It is dropped if installed, the ID of the loader on CAIRN_SYS, is another one.
func (b *Boots) SettleLoader(log []tpm.Event, installed string) {
	inLog := func(d tpm.Digest) bool {
		return slices.ContainsFunc(log, func(e tpm.Event) bool { return e.Digest == d })
	}
	switch next := b.NextLoader; {
	case next == nil:
	case inLog(next.Shim) && inLog(next.GRUB):
		b.Loader, b.NextLoader, b.LoaderTries = *next, nil, nil
	case installed != next.ID:
		b.NextLoader = nil
	}
}

// policies returns the TPM's policy for each allowed boot.
func (b *Boots) policies() (all []tpm.Digest, err error) {
	loaders := []Loader{b.Loader}
	if b.NextLoader != nil {
		loaders = append(loaders, *b.NextLoader)
	}
	templates := []measured.Template{b.Template}
	if len(b.OldTemplate) > 0 {
		templates = append(templates, b.OldTemplate)
	}
	for _, l := range loaders {
		for _, s := range b.settings() {
			boot := measured.Boot{Loader: l.Loader, Release: b.Slots[s.slot], CommandLine: b.commandLine(s.slot, s.console, s.arguments)}
			for _, template := range templates {
				policy, err := template.Predict(boot).Policy()
				if err != nil {
					return nil, err
				}
				if !slices.Contains(all, policy) {
					all = append(all, policy)
				}
			}
		}
	}
	return all, nil
}

// seal makes Copies match the allowed boots. It opens the TPM only if a copy is missing.
func (b *Boots) seal(key []byte, open func() (*tpm.TPM, error)) error {
	wanted, err := b.policies()
	if err != nil {
		return err
	}
	b.Copies = slices.DeleteFunc(b.Copies, func(c tpm.Sealed) bool { return !slices.Contains(wanted, c.Policy) })
	missing := slices.DeleteFunc(wanted, func(policy tpm.Digest) bool {
		return slices.ContainsFunc(b.Copies, func(c tpm.Sealed) bool { return c.Policy == policy })
	})
	if len(missing) == 0 {
		return nil
	}
	chip, err := open()
	if err != nil {
		return err
	}
	defer chip.Close()
	copies, err := chip.Seal(key, missing)
	b.Copies = append(b.Copies, copies...)
	return err
}
