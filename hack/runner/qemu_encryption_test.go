package runner

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diskfs/go-diskfs/filesystem/fat32"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/measured"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/tang/tangtest"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/linux/luks"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	plantedToken = "a-token-that-no-thief-may-find"
	plantedSale  = "12 rolls for Mrs Planted"
	// agentKeys make a machine that runs no control plane, and so boots in half the time.
	agentKeys = "server_url: 'https://10.0.2.2:1', token: " + plantedToken

	byTPM  = `unlocked by the TPM`
	locked = `THE DISK IS LOCKED`
	booted = `services started`
)

// troubles end a wait for anything else.
const troubles = locked + `|CANNOT START|CANNOT ENCRYPT|cairn: phase .* failed|Access Denied|: QEMU: `

// watched is a machine whose console a test reads from top to bottom.
type watched struct {
	*VM
	next int // line
}

// newEncrypted returns a machine with a TPM and these keys below cairn, still switched off.
func newEncrypted(t *testing.T, o VMOptions, keys string) *watched {
	t.Helper()
	o.Config, o.TPM = []byte("cairn: {"+keys+"}"), builtImage(t).Target == target.AMD64
	m := newTestVM(t, builtImage(t), o)
	if o.Firmware == vm.SecureBoot {
		must(t, m.Enrol())
	}
	return &watched{VM: m}
}

// start switches the machine on, with further options for QEMU. The plug is pulled at the end of the test.
func (m *watched) start(t *testing.T, devices ...[]string) {
	t.Helper()
	if m.machine != nil {
		must(t, m.Kill())
	}
	m.o.Drive, m.next = nil, 0
	if len(devices) > 0 {
		m.o.Drive = slices.Concat(append(devices, drive(m.Disk(), "virtio-blk-pci,bootindex=5"))...)
	}
	m.shell = &Shell{addr: m.shell.addr, signer: m.shell.signer} // another data partition has another host key
	power(t, m.VM)
}

// sees waits for lines on the console, after those that it has seen. It returns the last one.
func (m *watched) sees(t *testing.T, patterns ...string) (line Line) {
	t.Helper()
	for _, pattern := range patterns {
		line, m.next = m.says(t, pattern+"|"+troubles, m.next, bootLimit)
		if m.next++; !regexp.MustCompile(pattern).MatchString(line.Text) {
			t.Fatalf("waiting for %q, the console says: %s", pattern, line.Text)
		}
	}
	return line
}

// encrypts follows the first two boots.
func (m *watched) encrypts(t *testing.T, unlocked string) {
	t.Helper()
	m.sees(t, `the data partition is encrypted: the machine restarts`, unlocked, `erasing the seed`, booted)
	showsStatus(t, m, `Encryption +on`)
}

func (m *watched) plantSale(t *testing.T) {
	t.Helper()
	does(t, m, "echo '"+plantedSale+"' > /var/sales; sync")
}

func (m *watched) hasSale(t *testing.T) {
	t.Helper()
	shows(t, m, "cat /var/sales", "^"+plantedSale+"$")
}

// wantSilentDisk searches all of a disk image for secrets.
func wantSilentDisk(t *testing.T, image string, secrets ...string) {
	t.Helper()
	f, err := os.Open(image)
	must(t, err)
	defer f.Close()
	const overlap = 4096
	block := make([]byte, 16<<20)
	for at := int64(0); ; at += int64(len(block) - overlap) {
		if at, err = f.Seek(at, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) {
			return
		}
		n, _ := f.ReadAt(block, at) // short at the end
		for _, secret := range secrets {
			if i := bytes.Index(block[:n], []byte(secret)); i >= 0 {
				t.Errorf("the disk shows %q at byte %d", secret, at+int64(i))
			}
		}
	}
}

// readPartition returns the first bytes of a partition in an image.
func readPartition(t *testing.T, image, name string, size int64) []byte {
	t.Helper()
	f, err := os.Open(image)
	must(t, err)
	defer f.Close()
	start, _, err := imagefile.Locate(f, name)
	must(t, err)
	data, err := io.ReadAll(io.NewSectionReader(f, start, size))
	must(t, err)
	return data
}

// fatDrive returns the options for a USB drive with one file.
func fatDrive(t *testing.T, name, content string) []string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	if out, err := exec.Command("sh", "-c", `cd "$0" && mkfs.fat -C usb.img 8192 && mcopy -i usb.img "$1" ::`, dir, name).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return append([]string{"-device", "qemu-xhci"}, drive(filepath.Join(dir, "usb.img"), "usb-storage")...)
}

// stolenPC is an encrypted PC with Secure Boot that has been in use.
type stolenPC struct {
	*watched
	recoveryKey string
	saved       string // a copy of its disk
	typeLine    func(m *VM, prompt, line string)
}

// TestVMEncryption encrypts a server under Secure Boot, and searches its disk.
func TestVMEncryption(t *testing.T) {
	lane.Long(t, 7, lane.VM)
	pace := newPace(t, busyPace)
	m := newEncrypted(t, VMOptions{Firmware: vm.SecureBoot, Pace: pace}, "token: "+plantedToken+", encryption: {tpm: true}")
	// An editor has left an earlier seed in the free space.
	must(t, imagefile.Seed(m.Disk(), disk.Files{"old.txt": []byte(plantedToken)}))
	must(t, imagefile.EditFAT(m.Disk(), partition.System, func(fs *fat32.FileSystem) error { return fs.Remove("seed/old.txt") }))
	m.start(t)
	m.encrypts(t, byTPM)
	check(within(t, bootLimit), t, m, builtImage(t), m.o.Dir) // by the container image in the seed
	m.plantSale(t)
	showsStatus(t, m, `(?s)^Healthy.*RecoveryKeyUnfetched.*by the TPM; this boot was unlocked by the TPM`)
	recoveryKey := does(t, m, "cairnctl recovery-key")
	shows(t, m, "cairnctl status --verbose"+countLines("RecoveryKeyUnfetched")+"; ls /run/cairn/sys/seed", `^0$`)
	fails(t, m, apply("cairn: {encryption: {tpm: false}}", "--reboot"), `nothing is changed: .*needs tpm or tang`)
	var state encryption.State
	must(t, json.Unmarshal([]byte(does(t, m, "cat "+encryption.Dir+"/state.json")), &state))
	privateKey := shows(t, m, "grep -rh -A1 'BEGIN.*PRIVATE KEY' /var/lib/cairn/server/tls | sed -n 2p", `^\S{64}$`)
	must(t, m.Stop(within(t, bootLimit)))
	wantSilentDisk(t, m.Disk(), plantedToken, plantedSale, recoveryKey, privateKey, string(state.Key), hex.EncodeToString(state.Key))
}

// TestVMStolenPC gives thieves and accidents an encrypted PC with Secure Boot, each as it was.
func TestVMStolenPC(t *testing.T) {
	lane.Long(t, 18, lane.VM)
	input, typeLine := keyboard(t)
	m := newEncrypted(t, VMOptions{Firmware: vm.SecureBoot, Input: input}, agentKeys+", encryption: {tpm: true}")
	m.start(t)
	m.encrypts(t, byTPM)
	m.plantSale(t)
	pc := stolenPC{watched: m, recoveryKey: does(t, m, "cairnctl recovery-key"), saved: filepath.Join(t.TempDir(), "saved.img"), typeLine: typeLine}
	must(t, m.Kill())
	must(t, disk.Copy(m.Disk(), pc.saved))
	for _, row := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"initramfs", pc.testInitramfs}, {"arguments", pc.testArguments}, {"data partition", pc.testDataPartition}, {"seed and CD", pc.testSeed},
		{"accidents", pc.testAccidents}, {"recovery", pc.testRecovery}, // the last one replaces the TPM
	} {
		must(t, disk.Copy(pc.saved, m.Disk()))
		t.Run(row.name, row.run)
	}
}

func (pc stolenPC) testInitramfs(t *testing.T) {
	initramfs, err := imagefile.ReadFile(pc.Disk(), partition.BootA, "initramfs.img")
	must(t, err)
	// The kernel skips zeros. GRUB starts the slot although its checksum is wrong, because it has no other.
	must(t, imagefile.Put(pc.Disk(), partition.BootA, disk.Files{"initramfs.img": append(initramfs, 0, 0, 0, 0)}))
	pc.start(t)
	pc.sees(t, `the TPM refuses`, locked)
	must(t, pc.Stop(within(t, time.Minute))) // the power button works
}

func (pc stolenPC) testArguments(t *testing.T) {
	block, err := bootargs.EncodeArguments(bootargs.TriesKept, "cairn.password=thief")
	must(t, err)
	must(t, imagefile.Put(pc.Disk(), partition.System, disk.Files{bootargs.ArgumentsFile: block}))
	pc.start(t)
	pc.sees(t, `the TPM refuses`, locked)

	// If the owner types the key all the same, the thief gains nothing.
	pc.typeLine(pc.VM, `plug in a USB drive`, pc.recoveryKey)
	pc.sees(t, `unlocked by the recovery key`, `the kernel arguments have changed`, byTPM, booted)
	answers(t, pc, "find /var/lib/cairn/config/generations /run/cairn/config.yaml -type f | xargs cat"+countLines("password")+"; sync", `^0$`)
	must(t, pc.Kill())
	must(t, imagefile.Put(pc.Disk(), partition.System, disk.Files{bootargs.ArgumentsFile: block}))
	pc.start(t)
	pc.sees(t, `the TPM refuses`, locked)
}

// testDataPartition gives the thief root on the genuine system. Only PCR 15 stands between him and the key.
func (pc stolenPC) testDataPartition(t *testing.T) {
	header, err := luks.ReadHeader(bytes.NewReader(readPartition(t, pc.Disk(), partition.Data, luks.HeaderSize)))
	must(t, err)
	var token encryption.Token
	must(t, json.Unmarshal(header.Token, &token))
	must(t, imagefile.WriteAt(pc.Disk(), partition.Data, readPartition(t, builtImage(t).Disk, partition.Data, 128<<20), 0))
	must(t, imagefile.Seed(pc.Disk(), disk.Files{"config.yaml": fmt.Appendf(nil, "ssh_authorized_keys: [%s]\ncairn: {%s}", pc.publicKey(), agentKeys)}))
	pc.start(t)
	pc.sees(t, booted)
	showsStatus(t, pc, `Encryption +off`)
	pcrs := tpm.State{}
	for _, pcr := range measured.PCRs() {
		var value tpm.Digest
		must(t, value.UnmarshalText([]byte(does(t, pc, fmt.Sprint("cat /sys/class/tpm/tpm0/pcr-sha256/", pcr)))))
		pcrs[pcr] = value
	}
	opens := func() bool {
		policy, err := pcrs.Policy()
		must(t, err)
		return slices.ContainsFunc(token.TPM, func(s tpm.Sealed) bool { return s.Policy == policy })
	}
	if opens() {
		t.Error("the TPM would release the key to the thief")
	}
	if pcrs[measured.LockPCR] = (tpm.Digest{}); !opens() {
		t.Error("the thief's boot differs in more than PCR 15, so this test shows nothing")
	}
}

func (pc stolenPC) testSeed(t *testing.T) {
	const commands = "run_cmd: [touch /run/stolen]\n"
	hello, err := os.ReadFile(builtImage(t).Hello)
	must(t, err)
	must(t, imagefile.Seed(pc.Disk(), disk.Files{"config.yaml": []byte(commands + "cairn: {data_sources: [cdrom]}"), "images/thief.tar": hello, "backup.age": hello}))
	must(t, imagefile.WriteAt(pc.Disk(), partition.RootB, []byte(partition.Parked+"\x00"), 0))
	thiefsCD := []string{"-drive", "if=none,id=cd,media=cdrom,file=" + cd(t, commands), "-device", "ide-cd,drive=cd"}
	pc.start(t, thiefsCD)
	pc.sees(t, byTPM, `images skipped`, `data sources skipped`, `cidata skipped`, `seed backup skipped`, booted)
	pc.hasSale(t)
	showsStatus(t, pc, `seed/config.yaml" is not read`)
	fails(t, pc, "ls /run/stolen", `No such file`)
	shows(t, pc, "cat /var/lib/cairn/containerd/air-gap.json"+countLines("thief"), `^0$`)

	does(t, pc, "echo damaged > /var/lib/cairn/config.yaml; rm -r /var/lib/cairn/config/generations; sync")
	pc.start(t, thiefsCD)
	pc.sees(t, byTPM, `THE CONFIGURATION IS WRONG`)
	fails(t, pc, "ls /run/stolen", `No such file`)
}

func (pc stolenPC) testAccidents(t *testing.T) {
	must(t, imagefile.WriteAt(pc.Disk(), partition.Data, make([]byte, luks.HeaderSize), 0))
	pc.start(t, drive(emptyDisk(t), "virtio-blk-pci,bootindex=1"))
	pc.sees(t, `the TPM refuses`, `restart from this disk`, byTPM, booted)
	pc.hasSale(t)
	// Any Linux opens the repaired header.
	shows(t, pc, "printf "+pc.recoveryKey+" | cryptsetup open --test-passphrase --key-file - $(blkid -t TYPE=crypto_LUKS -o device) && echo opens", `^opens$`)
}

func (pc stolenPC) testRecovery(t *testing.T) {
	otherTPM := func() {
		must(t, pc.Kill())
		must(t, os.RemoveAll(filepath.Join(pc.o.Dir, vm.TPMDir)))
	}
	otherTPM()
	pc.start(t)
	pc.sees(t, `it is another TPM`, locked)
	wrong := encryption.NewState().RecoveryKey
	pc.typeLine(pc.VM, `plug in a USB drive`, "help")
	pc.typeLine(pc.VM, `that is not a recovery key`, wrong)
	pc.typeLine(pc.VM, `not that of this disk`, strings.ReplaceAll(pc.recoveryKey, "-", " "))
	pc.sees(t, `unlocked by the recovery key`, booted)
	pc.hasSale(t)

	command(t, pc.VM, "cairnctl reset --keep-config --yes")
	pc.sees(t, byTPM, `factory reset: done`, `node vm-1, slot a`)
	pc.shell = &Shell{addr: pc.shell.addr, signer: pc.shell.signer}
	fails(t, pc, "cat /var/sales", `No such file`)
	answers(t, pc, "cairnctl recovery-key", `(?m)^`+pc.recoveryKey+`$`)

	otherTPM()
	pc.start(t, fatDrive(t, "cairn-recovery-key-shops.txt", wrong+"\r\n"+pc.recoveryKey+"\r\n"))
	pc.sees(t, locked, `unlocked by the recovery key`, booted)
	answers(t, pc, "cairnctl reset --retire --yes", `The keys are destroyed`)
	<-pc.Done()
	wantSilentDisk(t, pc.Disk(), `"type":"cairn"`)
	pc.start(t)
	pc.sees(t, `this machine is retired`)
}

// tangKeys returns the key encryption for a machine in QEMU.
func tangKeys(server *tangtest.Server, tpm bool) string {
	return fmt.Sprintf("encryption: {tpm: %v, tang: [{url: '%s', thumbprint: %s}]}", tpm, strings.Replace(server.URL, "127.0.0.1", "10.0.2.2", 1), server.Thumbprint)
}

// TestVMTang encrypts a machine without a TPM, whose Tang server comes late both times. Then it moves to another server.
func TestVMTang(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	testTang(t)
}

func TestBoardTang(t *testing.T) {
	lane.Release(t, 8, lane.ARM64, lane.ARMv7)
	testTang(t)
}

func testTang(t *testing.T) {
	server, next := tangtest.New(t), tangtest.New(t)
	m := newEncrypted(t, VMOptions{NoRNG: true}, agentKeys+", "+tangKeys(server, false))
	m.o.TPM = false
	server.Down.Store(true)
	m.start(t)
	m.sees(t, `waiting for the Tang server http://10.0.2.2`)
	server.Down.Store(false)
	m.encrypts(t, `unlocked by Tang`)
	m.plantSale(t)
	does(t, m, "(cat > /var/lib/cairn/config.yaml; sync)", "cairn: {"+tangKeys(next, false)+"}")

	server.Down.Store(true)
	m.start(t)
	m.sees(t, `waiting for the Tang server`, locked, `starts as soon as its Tang server`)
	server.Down.Store(false)
	m.sees(t, `unlocked by Tang`, booted)
	m.hasSale(t)
	must(t, m.Kill())
	wantSilentDisk(t, m.Disk(), plantedToken, plantedSale, server.Thumbprint)

	server.Down.Store(true)
	m.start(t)
	m.sees(t, `unlocked by Tang`, booted)
}

// TestVMTangBesideTPM changes what the TPM measures. Tang steps in, and the machine seals again.
func TestVMTangBesideTPM(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	server := tangtest.New(t)
	m := newEncrypted(t, VMOptions{Firmware: vm.UEFI}, agentKeys+", "+tangKeys(server, true))
	m.start(t)
	m.encrypts(t, byTPM)
	card := []string{"-device", "e1000"} // it has an option ROM
	m.start(t, card)
	m.sees(t, `the TPM refuses`, `unlocked by Tang`, booted)
	server.Down.Store(true)
	m.start(t, card)
	m.sees(t, byTPM, booted)

	server.Down.Store(false)
	m.o.TPM = false
	m.start(t)
	m.sees(t, `restart without the TPM`, `unlocked by Tang`, `phase .* sealing .* failed: the key is not sealed to the TPM`, booted)
}

// TestVMCannotEncrypt has machines that must not fall back to clear.
func TestVMCannotEncrypt(t *testing.T) {
	lane.Long(t, 7, lane.VM)
	server := tangtest.New(t)
	impostor := tangtest.New(t)
	impostor.Thumbprint = server.Thumbprint
	m := newEncrypted(t, VMOptions{}, "")
	boot := func(keys string) {
		t.Helper()
		if m.machine != nil {
			does(t, m, "sync")
			must(t, m.Kill())
		}
		must(t, imagefile.Seed(m.Disk(), disk.Files{"config.yaml": fmt.Appendf(nil, "ssh_authorized_keys: [%s]\ncairn: {%s, %s}", m.publicKey(), agentKeys, keys)}))
		m.start(t)
	}
	refuses := func(why string) {
		t.Helper()
		m.sees(t, `CANNOT ENCRYPT, so it joins no cluster: .*`+why)
		showsProblem(t, m, problem.EncryptionImpossible, why)
		fails(t, m, "pidof cairn-kube", `^\nexit 1$`)
	}
	boot("encryption: {tpm: true}")
	refuses(`only a PC that starts by UEFI`)
	fails(t, m, apply("hostname: other", "--reboot"), `nothing is changed: .*keeps nothing on its disk`)
	boot(tangKeys(impostor, false))
	refuses(`do not match the thumbprint`)
	boot("encyption: {tpm: true}")
	m.sees(t, `THE CONFIGURATION IS WRONG`)
	showsStatus(t, m, `encyption`)
	if bytes.Contains(readPartition(t, m.Disk(), partition.Data, 1<<30), []byte(plantedToken)) {
		t.Error("the data partition has the token in clear")
	}
	boot(tangKeys(server, false)) // none of that has used the partition
	m.encrypts(t, `unlocked by Tang`)
	must(t, m.Kill())

	m = newEncrypted(t, VMOptions{}, agentKeys)
	m.start(t)
	showsStatus(t, m, `Encryption +off`)
	m.plantSale(t)
	fails(t, m, apply("cairn: {encryption: {tpm: true}}", "--reboot"), `in use cannot be encrypted`)
	boot(tangKeys(server, false))
	refuses(`its data partition is in use`)
	m.hasSale(t)
	does(t, m, "cairnctl reset --yes")
	m.shell = &Shell{addr: m.shell.addr, signer: m.shell.signer}
	m.encrypts(t, `unlocked by Tang`)
}
