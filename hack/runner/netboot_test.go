package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pin/tftp/v3"
	"github.com/vishvananda/netlink"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/netspace"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config"
)

// shopRouter returns a wire with Debian's dnsmasq on it, at 10.89.0.1. It gets further options, and runs in the namespace.
func shopRouter(t *testing.T, options ...string) (*vm.Wire, netspace.Space) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root for a tap device")
	}
	tree := debianTree(t, "dnsmasq-base", "adduser-", "passwd-")
	wire, space := vm.NewWire(nil), netspace.New(t)
	tap := &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Name: "tap"}, Mode: netlink.TUNTAP_MODE_TAP, Flags: netlink.TUNTAP_NO_PI, Queues: 1, NonPersist: true}
	address, err := netlink.ParseAddr("10.89.0.1/24")
	must(t, err)
	dnsmasq := debian.Command(t.Context(), tree, "usr/sbin/dnsmasq",
		append(options, "-d", "-C", "/dev/null", "--port=0", "--leasefile-ro", "--no-ping", "--dhcp-range=10.89.0.100,10.89.0.199")...)
	for _, step := range []func() error{
		func() error { return netlink.LinkAdd(tap) }, func() error { return netlink.AddrAdd(tap, address) }, func() error { return netlink.LinkSetUp(tap) }, dnsmasq.Start,
	} {
		must(t, space.Do(step))
	}
	go wire.Connect(tap.Fds[0]) // until the tap is closed
	t.Cleanup(func() { _ = dnsmasq.Wait(); tap.Fds[0].Close() })
	return wire, space
}

// blankMachine switches on a machine that prefers the network, beside a server. Its MAC ends in number. The input may be nil.
func blankMachine(t *testing.T, server *VM, firmware vm.Firmware, number int, withDisk bool, input io.Reader) *VM {
	t.Helper()
	m := newBlankMachine(t, server.o.Wire, server.o.Pace, firmware, number, withDisk, input)
	power(t, m)
	return m
}

// newBlankMachine returns the machine of blankMachine, still switched off. A server refuses a machine of another pace than its own.
func newBlankMachine(t *testing.T, wire *vm.Wire, pace vm.Pace, firmware vm.Firmware, number int, withDisk bool, input io.Reader) *VM {
	t.Helper()
	o := VMOptions{
		Name: fmt.Sprint("blank-", number), Dir: t.TempDir(), Firmware: firmware, MemoryMiB: 1024, Wire: wire, Pace: pace, Netboot: true, Input: input,
		Address: netip.MustParsePrefix(fmt.Sprintf("10.89.0.%d/24", number)), Drive: []string{"-smbios", fmt.Sprint("type=1,serial=PF", number)},
	}
	o.Console = watchRestarts(t, o.Name)
	if withDisk {
		o.Drive = append(o.Drive, drive(emptyDisk(t), "virtio-blk-pci,bootindex=1")...)
	}
	_, err := NewKey(keyFile(o))
	must(t, err)
	m, err := OpenVM(builtImage(t), o)
	must(t, err)
	return m
}

// netbootServer starts a server at 10.89.0.11, with the keys below cairn.netboot. Its clock is slowed: beside two more emulated
// machines its control plane would miss its deadlines, and start again without end.
func netbootServer(t *testing.T, wire *vm.Wire, netboot string) *VM {
	t.Helper()
	built := builtImage(t)
	pace := newPace(t, busyPace)
	server := newTestVM(t, built, VMOptions{MemoryMiB: 2048, Pace: pace, Wire: wire, Address: mustPrefix("10.89.0.11"),
		Config: []byte("cairn: {netboot: {" + netboot + "}, cluster: {node_ip: [10.89.0.11]}, time_zone: Asia/Tokyo}")})
	power(t, server)
	shows(t, server, "kubectl get nodes", `vm-1 +Ready`)
	return server
}

// timed expects lines, and logs when each comes.
func timed(t *testing.T, m *VM, lines ...string) {
	t.Helper()
	for i, line := range lines {
		expect(t, m, lines[:i+1]...)
		t.Logf("%3.0f s after power-on: %s", time.Since(m.PowerOn()).Seconds(), line)
	}
}

// awaitLease waits for a node's first Lease, which may come some seconds after it is Ready. A machine that dies earlier counts as
// still starting, and keeps its name for five minutes.
func awaitLease(t *testing.T, server host, node string) {
	t.Helper()
	shows(t, server, "kubectl -n kube-node-lease get lease "+node, node+" +"+node)
}

// TestVMNetboot starts blank machines from a running server, beside the shop's own DHCP server.
func TestVMNetboot(t *testing.T) {
	lane.Long(t, 20, lane.VM)
	wire, _ := shopRouter(t)
	server := netbootServer(t, wire, "enabled: true")
	t.Run("bios", func(t *testing.T) {
		m := blankMachine(t, server, vm.BIOS, 21, true, nil)
		timed(t, m, `WAITS FOR AN APPROVAL`, `cairnctl machines approve `)
		line, _ := m.Console().Find(regexp.MustCompile(`cairnctl machines approve `))
		t.Log(shows(t, server, "cairnctl machines list; cairnctl token list"+countLines("netboot"), `(?s) waiting +`+strings.Fields(line.Text)[3]+` .* PF21 .*5 GB \(blank\)\n0$`))
		does(t, server, line.Text+" --hostname till-07 --config -", "cairn: {labels: {aisle: '3'}}")
		timed(t, m, `This machine is approved`, `node till-07, slot a`, `node till-07 Ready`)
		shows(t, server, "cairnctl machines list; kubectl get nodes -l aisle=3", `(?s)joined.*till-07 +Ready`)
		awaitLease(t, server, "till-07")
	})
	t.Run("uefi replaces it", func(t *testing.T) {
		answers(t, server, "cairnctl machines approve --serial PF22 --replace till-07", `is expected`)
		m := blankMachine(t, server, vm.UEFI, 22, true, nil)
		timed(t, m, `This machine is approved`, `node till-07, slot a`, `node till-07 Ready`)
		shows(t, server, "kubectl get nodes -l aisle=3; cairnctl machines list | grep -c till-07", `(?s)till-07 +Ready.*\n1$`)
	})
}

// TestVMDiskless starts machines from a running server that install nothing.
func TestVMDiskless(t *testing.T) {
	lane.Long(t, 18, lane.VM)
	wire, _ := shopRouter(t)
	server := netbootServer(t, wire, "enabled: true")
	t.Run("diskless", func(t *testing.T) {
		does(t, server, "cairnctl machines approve --serial PF23 --diskless --hostname kiosk")
		m := blankMachine(t, server, vm.BIOS, 23, false, nil)
		timed(t, m, `It runs from memory`, `node kiosk Ready`)
		awaitLease(t, server, "kiosk")
		must(t, m.Kill())
		restart(t, m, m.o.Drive)
		timed(t, m, `It runs from memory`, `node kiosk Ready`)
	})
	t.Run("diskless with data on a disk", func(t *testing.T) {
		does(t, server, "cairnctl machines approve --serial PF24 --diskless --hostname lab")
		m := blankMachine(t, server, vm.BIOS, 24, true, nil)
		timed(t, m, `It keeps its data on /dev/vda`, `the data are on /dev/vda`, `node lab Ready`)
	})
}

// TestVMNetbootWithoutRouter has the nodes give out addresses. It cuts the power of a machine that installs itself. Then that
// machine answers beside the server.
func TestVMNetbootWithoutRouter(t *testing.T) {
	lane.Long(t, 20, lane.VM)
	const netboot = "enabled: true, dhcp_range: 10.89.0.100-10.89.0.199"
	wire := vm.NewWire(nil)
	server := netbootServer(t, wire, netboot)
	does(t, server, "cairnctl machines approve --serial PF26 --hostname till-1 --config -",
		"cairn: {netboot: {"+netboot+"}, network: {interfaces: {eth0: {addresses: [10.89.0.26/24], gateway: 10.89.0.11}}}}")
	m := blankMachine(t, server, vm.BIOS, 26, true, nil)
	timed(t, m, `This machine is approved`, `install: .*root`)
	must(t, m.Kill())
	restart(t, m, m.o.Drive)
	timed(t, m, `finish the installation`, `node till-1 Ready`)
	third := blankMachine(t, server, vm.BIOS, 27, false, nil)
	timed(t, third, `WAITS FOR AN APPROVAL`, `Address 10.89.0.1\d\d`)
	shows(t, server, "cairnctl machines list", `waiting .* PF27 `)
}

// TestBoardNetboot starts arm64 machines. QEMU has neither a Pi's ROM nor its network card, so the test fetches a Pi's U-Boot as
// the ROM would, and types its commands into the U-Boot of a virtual machine.
func TestBoardNetboot(t *testing.T) {
	lane.Release(t, 45, lane.ARM64)
	wire, space := shopRouter(t)
	server := netbootServer(t, wire, "enabled: true")
	t.Run("uefi", func(t *testing.T) {
		does(t, server, "cairnctl machines approve --serial PF29 --hostname till-1")
		m := blankMachine(t, server, vm.UEFI, 29, true, nil)
		timed(t, m, `This machine is approved`, `node till-1, slot a`, `node till-1 Ready`)
	})
	t.Run("u-boot", func(t *testing.T) {
		var program bytes.Buffer
		must(t, space.Do(func() error {
			client, _ := tftp.NewClient("10.89.0.11:69") // the address is well-formed
			file, err := client.Receive("1a2b3c4d/u-boot.bin", "octet")
			if err == nil {
				_, err = file.WriteTo(&program)
			}
			return err
		}))
		commands := " setenv fdt_addr_r 0x43000000"
		for _, variable := range regexp.MustCompile(`\x00(node|autoload|netboot)=([^\x00]+)`).FindAllSubmatch(program.Bytes(), -1) {
			commands += fmt.Sprintf("; setenv %s '%s'", variable[1], variable[2])
		}
		input, answer := keyboard(t)
		m := blankMachine(t, server, vm.UBoot, 28, false, input)
		answer(m, `Hit any key`, commands+"; run netboot")
		// TFTP waits for each of 150,000 blocks, and between emulated machines one takes up to 16 ms. Some hosts are half as fast.
		const transferLimit = 90 * time.Minute
		_, _, err := m.Console().Wait(within(t, transferLimit), regexp.MustCompile(`Bytes transferred = \d{9}`), 0)
		must(t, err)
		timed(t, m, `WAITS FOR AN APPROVAL`)
	})
}

// TestVMOwnPXEServer starts the files of "build.sh netboot" from dnsmasq, set up as the manual says.
func TestVMOwnPXEServer(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	b, err := image.New(t.Context(), image.Options{Repo: "../.."})
	must(t, err)
	dir := filepath.Join(t.TempDir(), "netboot")
	must(t, b.Netboot(builtImage(t), "hostname=lab-1 cairn.server_url=https://10.89.0.1:1 cairn.token=none", dir))
	manual, err := os.ReadFile("../../overlay/usr/share/doc/cairn/netboot.md")
	must(t, err)
	options := []string{"--user=root"}
	for _, m := range regexp.MustCompile(`(?m)^    ((?:dhcp-|enable-tftp|tftp-).*)`).FindAllStringSubmatch(string(manual), -1) {
		options = append(options, "--"+strings.NewReplacer("/srv/netboot", dir, "10.0.0.5", "10.89.0.1").Replace(m[1]))
	}
	wire, space := shopRouter(t, options...)
	must(t, space.Do(func() error { return serveFolder(t, dir, ":80") }))
	for number, firmware := range vm.Firmwares(target.AMD64) {
		t.Run(string(firmware), func(t *testing.T) {
			m := newBlankMachine(t, wire, vm.Pace{}, firmware, 30+number, false, nil)
			power(t, m)
			expect(t, m, `node lab-1, .*services started`)
		})
	}
}

// TestNativeReplace has a server of three die. The test plays the machine that replaces it, and some that must get nothing.
func TestNativeReplace(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	specs := []fleetSpec{first("shop-1", "10.88.0.11"), server("shop-2", "10.88.0.12", firstURL), server("shop-3", "10.88.0.13", firstURL)}
	for i := range specs {
		specs[i].config = strings.Replace(specs[i].config, "{", fmt.Sprintf("{netboot: {enabled: true}, labels: {shelf: '%d'}, ntp_servers: [192.0.2.123], ", i+1), 1)
	}
	f, ctx := newFleet(t, specs...), within(t, 10*time.Minute)
	f.startAll()
	waitReady(ctx, t, f.access(ctx, t, "shop-1"), "shop-1", "shop-2", "shop-3")
	f.waitVoters(ctx, t, "shop-1", "shop-1", "shop-2", "shop-3")
	m := f.machine("shop-1")
	cluster, err := token.Parse(does(t, m, "cairnctl token show config"))
	must(t, err)
	real := enroll.Request{Secret: strings.Repeat("a", 26), Hardware: enroll.Hardware{MAC: "52:54:00:00:00:13", Disks: []enroll.Disk{{Path: "/dev/sda", Holds: "ntfs"}}}}
	thief := real
	thief.Secret = strings.Repeat("b", 26)
	ask := func(q enroll.Request) (a enroll.Answer) {
		t.Helper()
		must(t, pollSlowly(ctx, "an answer", func(ctx context.Context) (err error) {
			a, err = enroll.Ask(ctx, "https://10.88.0.12:6443", cluster.Pin, q)
			return err
		}))
		return a
	}
	nothing := func(who string, q enroll.Request) {
		t.Helper()
		if a := ask(q); a.Document != "" {
			t.Fatalf("%s gets a document", who)
		}
	}
	nothing("a machine without an approval", real)
	if _, err := enroll.Ask(ctx, firstURL, strings.Repeat("0", 64), real); err == nil || !strings.Contains(err.Error(), "not a server of the cluster") {
		t.Errorf("a server of another cluster: %v", err)
	}
	approve := "cairnctl machines approve " + enroll.Code(real.Key()) + " --replace shop-3"
	fails(t, m, approve, `not blank \(ntfs\); approve it with --erase`)
	fails(t, m, approve+" --erase", `shop-3 is alive`)
	awaitLease(t, m, "shop-3")
	f.kill("shop-3")
	// The refusal ends when the Lease is old enough, and only this command tells.
	must(t, pollSlowly(ctx, "shop-3 counts as dead", func(ctx context.Context) error {
		o, err := outcomeOf(ctx, m, approve+" --erase")
		must(t, err)
		if failure(`shop-3 is alive`)(o) == nil {
			return errors.New(o.text)
		}
		must(t, success(`is approved`)(o))
		return nil
	}))
	for flags, refusal := range map[string]string{
		"--serial PF2 --replace shop-3":                            `only by the code`,
		"--serial 'Default string'":                                `many machines`,
		"--serial PF2 --hostname Till_1":                           `the approval: hostname: must be`,
		"--serial PF2 --hostname till-1 --config /run/name.yaml":   `leave one out`,
		"--serial PF2 --hostname till-1 --config /run/server.yaml": `remove server_url`,
	} {
		fails(t, m, "echo 'hostname: a' >/run/name.yaml; echo 'cairn: {server_url: \"https://a:6443\", token: b}' >/run/server.yaml; cairnctl machines approve "+flags, refusal)
	}
	nothing("a machine with the same hardware and another secret", thief)
	a := ask(real)
	if again := ask(real); again != a {
		t.Error("a machine whose answer was lost gets another one")
	}
	c, err := config.Parse("answer", []byte(a.Document))
	must(t, err)
	if got := fmt.Sprint(c.Hostname, c.Cairn.Role, c.Cairn.Labels, c.Cairn.NTPServers, c.Cairn.Network.Interfaces["eth0"].Addresses, c.Cairn.AgentToken, a.Disk); got !=
		"shop-3servermap[shelf:3] [192.0.2.123] [10.88.0.13/24]/dev/sda" {
		t.Fatalf("the replacement gets %s", got)
	}
	must(t, os.RemoveAll(filepath.Join(f.dir, "shop-3")))
	begin := time.Now()
	f.mustStart(fleetSpec{name: c.Hostname, address: "10.88.0.13", config: a.Document})
	waitFresh(ctx, t, f.access(ctx, t, "shop-1"), begin, "shop-3")
	f.waitVoters(ctx, t, "shop-1", "shop-1", "shop-2", "shop-3")
	t.Logf("three voters again after %.0f s", time.Since(begin).Seconds())
	nothing("a replayed request", real)
	nothing("a thief after the approval was used", thief)
	shows(t, m, "cairnctl machines list", `-13 +joined`)

	t.Run("floods", func(t *testing.T) {
		const memory = "awk '/RssAnon/ {print $2}' /proc/$(pidof cairnd)/status"
		before, _ := strconv.Atoi(does(t, m, memory))
		for port, packet := range map[int]string{69: "\x00\x01snponly.efi\x00octet\x00", 67: "\x01\x01\x06" + strings.Repeat("\x00", 233) + "\x63\x82\x53\x63\x35\x01\x01\xff"} {
			for range 2000 {
				conn, err := net.Dial("udp", fmt.Sprint("10.88.0.11:", port))
				must(t, err)
				for range 100 {
					_, _ = conn.Write([]byte(packet))
				}
				conn.Close()
			}
		}
		after, _ := strconv.Atoi(does(t, m, memory))
		if t.Logf("cairnd has %d KiB before 400,000 requests, and %d after", before, after); after > before+10<<10 {
			t.Error("its memory is not bounded")
		}
		shows(t, m, "cairnctl logs cairnd | grep -o 'too many requests.* service=[A-Z]*' | sort -u", `(?s)DHCP.*TFTP`)
	})
}

// serveFolder serves a folder by HTTP until the test ends.
func serveFolder(t *testing.T, dir, address string) error {
	l, err := net.Listen("tcp4", address)
	if err == nil {
		go http.Serve(l, http.FileServer(http.Dir(dir))) // until it is closed
		t.Cleanup(func() { l.Close() })
	}
	return err
}
