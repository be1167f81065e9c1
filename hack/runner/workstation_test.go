package runner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestVMWorkstation configures an image and flashes it to a used card, as an owner does, and boots the card.
func TestVMWorkstation(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	if os.Getuid() != 0 {
		t.Skip("needs root for a loop device")
	}
	built, dir := builtImage(t), t.TempDir()
	m := newTestVM(t, built, VMOptions{})
	desk := ownShell{dir, []string{"PATH=" + os.Getenv("PATH") + ":" + filepath.Join(built.Tree, "usr/bin")}}
	must(t, os.WriteFile(filepath.Join(dir, "till.yaml"), ownersKey.ReplaceAllLiteral(fmt.Appendf(nil, usbSeed, "till-4", ""), []byte(m.publicKey())), 0o600))
	// Zeros amid the data must reach the card, which holds other bytes.
	answers(t, desk, `mkdir images; (echo a; head -c 120M /dev/zero; echo z) >data; tar cf images/large.tar data; zstd -q -1 `+built.Disk+` -o disk.img.zst; head -c 3100M < <(yes) >card.img`, `^$`)
	fails(t, desk, `echo 'hostnam: a' >bad.yaml; cairnctl image configure disk.img.zst --config bad.yaml`, `did you mean hostname`)
	answers(t, desk, `ls`, `data\ndisk.img.zst`)
	fails(t, desk, `mkdir wrong; cd wrong; tar cf a.tar ../bad.yaml; cp a.tar A.tar; touch b.tar; cairnctl image configure ../disk.img.zst --images .`, `(?s)only in case.*not an archive`)
	answers(t, desk, `(seq -f '# %g' 3000; echo '# OLDSECRET') | cairnctl image configure disk.img.zst --config - --images images`, `disk.img is ready`)
	answers(t, desk, `cairnctl image configure disk.img --config till.yaml`, `is ready`)
	fails(t, desk, `head -c 300M disk.img >short.img; grep -ac OLDSECRET short.img`, `^0\nexit 1$`)
	fails(t, desk, `cairnctl image configure short.img --config till.yaml`, `cut short`)
	card := answers(t, desk, `losetup --find --show card.img`, `^/dev/loop`)
	t.Cleanup(func() { must(t, exec.Command("losetup", "-d", card).Run()) })
	fails(t, desk, `head -c 50M disk.img.zst >short.zst; cairnctl flash short.zst `+card+` --yes`, `damaged or cut short`)
	fails(t, desk, `cairnctl flash disk.img `+card+` </dev/null`, `(?s)WILL BE ERASED.*give --yes`)
	answers(t, desk, `cairnctl flash disk.img `+card+` --yes`, `(?s)write: .*verify: .*written and verified`)
	answers(t, desk, `cairnctl image configure disk.img --grow 8G; stat -c %s disk.img`, `8589934592`)
	m.o.Drive = drive(filepath.Join(dir, "card.img"), "virtio-blk-pci,bootindex=1")
	power(t, m)
	expect(t, m, `unpacking container images`, `node till-4`)
	shows(t, m, "md5sum </var/lib/cairn/images/large.tar; head -c 6 /dev/vda5 | tr -d '\\0' | wc -c", "^"+answers(t, desk, `md5sum <images/large.tar`, `-`)+"\n0$")
	noPhaseFailed(t, m)
}
