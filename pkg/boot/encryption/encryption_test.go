package encryption

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/measured"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/luks"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
	"github.com/cairn-os/cairn/pkg/linux/tpm/tpmtest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// program returns an EFI program without sections. Its digest is that of its second result.
func program(name string) (file []byte, hashed string) {
	file = make([]byte, 512)
	file[0x3c], file[0x58+61] = 0x40, 2
	copy(file[0x40:], "PE")
	copy(file[0x58:], "\x0b\x02")
	copy(file[400:], name)
	return file, string(slices.Concat(file[:0x58+64], file[0x58+68:0x58+144], file[0x58+152:]))
}

func loaderOf(grub string) loader.Files {
	shim, _ := program("shim")
	file, _ := program(grub)
	return loader.Files{Shim: shim, GRUB: file}
}

func releaseOf(version string) measured.Release {
	return measured.Release{
		Kernel: sha256.Sum256([]byte("kernel " + version)), Initramfs: sha256.Sum256([]byte("initramfs " + version)),
		CommandLine: "cairn.roothash=" + version + " console=tty0 console=ttyS0,115200",
	}
}

// start is what a PC starts with.
type start struct{ grub, version, line string }

const lineA = "BOOT_IMAGE=/vmlinuz cairn.slot=a cairn.bootpart=guid-a cairn.roothash=1 console=tty0 console=ttyS0,115200 cairn.sealed"

var first = start{"grub 1", "1", lineA}

// pc is a machine with swtpm, whose partition and CAIRN_SYS are files.
type pc struct {
	Volume
	t    *testing.T
	chip *tpmtest.Chip
	log  []tpm.Event
	key  []byte
	menu bool // the firmware runs its boot menu first
}

// newPC returns a machine after its first encryption.
func newPC(t *testing.T) *pc {
	if _, err := os.Stat("/usr/sbin/cryptsetup"); err != nil {
		t.Skip("needs cryptsetup")
	}
	chip, dir := tpmtest.New(t), t.TempDir()
	p := &pc{t: t, chip: chip, Volume: Volume{
		Device: filepath.Join(dir, "data"), System: bootloader.Dir{Path: t.TempDir()}, Dir: t.TempDir(), Tools: luks.Exec, OpenTPM: chip.Open,
	}}
	must(t, os.WriteFile(p.Device, make([]byte, 2*luks.HeaderSize), 0o600))
	s := NewState()
	p.key = s.Key
	must(t, s.Learn(p.boot(first)))
	s.TPM.AllowSettings(config.Cairn{}, "")
	must(t, p.Create(t.Context(), s))
	return p
}

// boot restarts the TPM, and measures as firmware, GRUB and kernel do.
func (p *pc) boot(s start) Running {
	p.chip.Restart()
	chip, _ := p.chip.Open()
	p.log = nil
	measure := func(pcr uint, data string) {
		must(p.t, chip.Extend(pcr, data))
		p.log = append(p.log, tpm.Event{PCR: pcr, Digest: sha256.Sum256([]byte(data))})
	}
	if p.menu {
		measure(4, "boot menu")
	}
	for _, name := range []string{"shim", s.grub} {
		_, hashed := program(name)
		measure(4, hashed)
	}
	var line []byte
	for _, unit := range utf16.Encode([]rune(s.line)) {
		line = append(line, byte(unit), byte(unit>>8))
	}
	for _, data := range []string{"kernel " + s.version, "initramfs " + s.version, string(line)} {
		measure(9, data)
	}
	pcrs, err := chip.Read(measured.PCRs()...)
	must(p.t, err)
	return Running{
		Log: p.log, PCRs: pcrs, CommandLine: s.line, Loader: loaderOf(s.grub), Slot: slot.A, Release: releaseOf(s.version),
		Partitions: map[slot.Slot]string{slot.A: "guid-a", slot.B: "guid-b"},
	}
}

func (p *pc) wantOpens(want bool, starts ...start) {
	p.t.Helper()
	for _, s := range starts {
		p.boot(s)
		chip, _ := p.chip.Open()
		key, err := chip.Unseal(p.Headers()[0].Token.TPM, measured.PCRs()...)
		if got := bytes.Equal(key, p.key); got != want {
			p.t.Errorf("%+v opens: %v (%v); want %v", s, got, err, want)
		}
	}
}

func (p *pc) update(change func(*Boots)) {
	p.t.Helper()
	must(p.t, p.Update(p.t.Context(), func(s *State) error { change(s.TPM); return nil }))
}

func TestUpgradeKeepsBothSlots(t *testing.T) {
	p := newPC(t)
	inB := func(version string) start {
		return start{"grub 1", version, "BOOT_IMAGE=/vmlinuz cairn.slot=b cairn.bootpart=guid-b cairn.roothash=" + version + " console=tty0 console=ttyS0,115200 cairn.sealed"}
	}
	p.wantOpens(false, inB("2"), start{"grub 1", "thief", lineA}, start{"thief", "1", lineA}, start{"grub 1", "1", lineA + " rdinit=/bin/sh"})
	p.update(func(b *Boots) { b.Slots[slot.B] = releaseOf("2") })
	p.wantOpens(true, first, inB("2"))
	p.update(func(b *Boots) { b.Slots[slot.B] = releaseOf("3") })
	p.wantOpens(true, first, inB("3"))
	p.wantOpens(false, inB("2"))
}

func TestSettingsChange(t *testing.T) {
	p := newPC(t)
	with := func(arguments string) start { return start{"grub 1", "1", lineA + " " + arguments} }
	configure := func(running start, arguments ...string) {
		p.update(func(b *Boots) { b.AllowSettings(config.Cairn{KernelArgs: arguments}, running.line) })
	}
	configure(first, "quiet")
	configure(with("quiet"), "nosmt", "quiet")
	p.wantOpens(true, first, with("quiet"), with("nosmt quiet"))
	configure(with("nosmt quiet"), "nosmt", "quiet")
	p.wantOpens(true, first, with("nosmt quiet"))
	p.wantOpens(false, with("quiet"))

	silent := start{"grub 1", "1", "BOOT_IMAGE=/vmlinuz cairn.slot=a cairn.bootpart=guid-a cairn.roothash=1 console=tty0 cairn.sealed"}
	p.update(func(b *Boots) { b.AllowSettings(config.Cairn{SerialConsole: "off"}, lineA) })
	p.wantOpens(true, first, silent)
	p.update(func(b *Boots) { b.AllowSettings(config.Cairn{SerialConsole: "off"}, silent.line) })
	p.wantOpens(true, silent, first) // as GRUB starts it if console.env is damaged
}

// The owner starts the disk from the firmware's menu, and types the recovery key. The next boot is a usual one.
func TestRecoveryKeepsTheUsualBoot(t *testing.T) {
	p := newPC(t)
	p.menu = true
	p.wantOpens(false, first)
	running := p.boot(first)
	must(t, p.Update(t.Context(), func(s *State) error { return s.Learn(running) }))
	p.wantOpens(true, first)
	p.menu = false
	p.wantOpens(true, first)
	p.wantOpens(false, start{"grub 1", "thief", lineA})
}

// Release 0.1.0 did not see that a program before shim came from the network, and sealed the key to it.
func TestKeySealedToIPXEOpensWithoutIt(t *testing.T) {
	p := newPC(t)
	p.menu = true // stands for iPXE
	running := p.boot(first)
	must(t, p.Update(t.Context(), func(s *State) error {
		s.TPM = nil
		return s.Learn(running)
	}))
	p.menu = false
	p.wantOpens(false, first)

	fromMAC := slices.Concat([]byte{3, 11, 37, 0}, make([]byte, 33), []byte{0x7f, 0xff, 4, 0})
	running.Log[0].Data = slices.Concat(make([]byte, 24), []byte{byte(len(fromMAC))}, make([]byte, 7), fromMAC)
	for range 2 {
		p.update(func(b *Boots) { b.AllowDirect(running.Log) })
	}
	for _, p.menu = range []bool{false, true} {
		p.wantOpens(true, first)
		p.wantOpens(false, start{"grub 1", "thief", lineA})
	}
}

// A thief changes the console and the arguments, and waits until the owner types the recovery key.
func TestRecoveryDoesNotSealForeignSettings(t *testing.T) {
	p := newPC(t)
	p.chip = tpmtest.New(t)
	p.OpenTPM = p.chip.Open
	p.wantOpens(false, first)
	tampered := start{"grub 1", "1", "BOOT_IMAGE=/vmlinuz cairn.slot=a cairn.bootpart=guid-a cairn.roothash=1 console=tty0 console=ttyS1,9600 cairn.sealed iommu=off"}
	running := p.boot(tampered)
	must(t, p.Update(t.Context(), func(s *State) error {
		err := s.Learn(running)
		s.TPM.AllowSettings(config.Cairn{}, tampered.line)
		return err
	}))
	p.wantOpens(true, first)
	p.wantOpens(false, tampered)

	running.Release.CommandLine += " rdinit=/bin/sh" // the disk answers differently the second time
	if err := new(State).Learn(running); err == nil {
		t.Error("Learn() takes an argument that the boot has not measured")
	}
}

func TestNewLoaderIsOnTrial(t *testing.T) {
	p := newPC(t)
	old, next, renewed := loaderOf("grub 1"), loaderOf("grub 2"), start{"grub 2", "1", lineA}
	allow := func(f loader.Files) error {
		return p.Update(t.Context(), func(s *State) error { return s.TPM.AllowLoader(f) })
	}
	must(t, allow(next))
	if got := p.Headers()[0].Token.OldLoader; got != old.ID() {
		t.Errorf("the token's way back is %q; want the old loader", got)
	}
	p.wantOpens(true, renewed, first)
	p.update(func(b *Boots) { b.SettleLoader(p.log, next.ID()) }) // the firmware has started a slot's copy
	p.wantOpens(true, first, renewed)
	p.update(func(b *Boots) { b.SettleLoader(p.log, next.ID()) })
	p.wantOpens(false, first)

	broken := loaderOf("grub 3")
	for range loaderTries {
		must(t, allow(broken))
		p.wantOpens(true, renewed)
		p.update(func(b *Boots) { b.SettleLoader(p.log, next.ID()) })
	}
	if err := allow(broken); err == nil {
		t.Error("AllowLoader() tries a loader for ever")
	}
}

func TestUpdateRepairsHeader(t *testing.T) {
	for name, damage := range map[string]struct{ at, size int64 }{
		"nothing": {}, "first copy": {0, 512}, "both copies": {0, 128 << 10}, "key slot": {200 << 10, 512}, "all": {0, luks.HeaderSize},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPC(t)
			state, err := Load(p.Dir)
			must(t, err)
			before, err := os.ReadFile(p.Device)
			must(t, err)
			disk := bytes.Clone(before)
			clear(disk[damage.at:][:damage.size])
			must(t, os.WriteFile(p.Device, disk, 0o600))
			wantRecovers := func() {
				t.Helper()
				p.wantOpens(true, first)
				if key, err := p.Recover(t.Context(), state.RecoveryKey); err != nil || !bytes.Equal(key, p.key) {
					t.Errorf("Recover() = %v; want the key", err)
				}
			}
			wantRecovers()
			p.update(func(*Boots) {})
			if after, _ := os.ReadFile(p.Device); damage.size == 0 && !bytes.Equal(before, after) {
				t.Error("an Update without a change has written the header")
			}
			must(t, p.EraseCopy())
			wantRecovers()
		})
	}
}

func TestRetire(t *testing.T) {
	p := newPC(t)
	state, err := Load(p.Dir)
	must(t, err)
	if _, err := p.Recover(t.Context(), NewState().RecoveryKey); !errors.Is(err, ErrWrongKey) {
		t.Errorf("Recover() with another machine's key = %v; want ErrWrongKey", err)
	}
	must(t, p.Retire())
	if err := p.Update(t.Context(), func(*State) error { return nil }); err == nil {
		t.Error("an Update brings the keys back")
	}
	if _, err := p.Recover(t.Context(), state.RecoveryKey); err == nil || len(p.Headers()) > 0 || p.ReadMark() != (Mark{Stage: Retired}) {
		t.Errorf("Recover() = %v with %d headers and the mark %+v; want none, and Retired", err, len(p.Headers()), p.ReadMark())
	}
}

func TestFindRecoveryKeys(t *testing.T) {
	const key = "01234-56789-01234-56789-01234-56789-01234-56789"
	for text, want := range map[string][]string{
		key + "\r\n": {key},
		"0123456789012345678901234567890123456789":                                     {key},
		"01234 56789 01234 56789  01234 56789 01234 56789":                             {key},
		`{"hostname": "till-07", "recovery_key": "` + key + `"}` + "\ntill-08: " + key: {key, key},
		strings.ReplaceAll(key, "-", "\u2013"):                                         {key},
		strings.ReplaceAll(key, "-", "\u00a0"):                                         {key},
		"till 10421 " + key:                                                            {"10421-" + key[:len(key)-6], key},
		key + " 10421":                                                                 {key, key[6:] + "-10421"},
		key[1:]:                                                                        nil,
		key + "0":                                                                      nil,
	} {
		if diff := cmp.Diff(want, FindRecoveryKeys(text)); diff != "" {
			t.Errorf("FindRecoveryKeys(%q): %s", text, diff)
		}
	}
	if made := NewState().RecoveryKey; !slices.Equal(FindRecoveryKeys(made), []string{made}) {
		t.Errorf("a new recovery key is spelt %q", made)
	}
}

func TestRecoveryKeyInUTF16(t *testing.T) {
	const key = "01234-56789-01234-56789-01234-56789-01234-56789"
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/"+RecoveryFile, []byte("\xff\xfe"+strings.Join(strings.Split(key, ""), "\x00")+"\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := RecoveryKeysIn(dir); err != nil || !slices.Equal(got, []string{key}) {
		t.Errorf("RecoveryKeysIn() = %q, %v; want the key", got, err)
	}
}
