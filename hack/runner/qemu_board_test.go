package runner

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/firmware"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/problem"
)

// idleAgent are keys below cairn for a machine that runs nothing of Kubernetes.
const idleAgent = "role: agent, server_url: 'https://10.0.2.2:1', token: none"

// builtFor returns the image of a target that was built beside the lane's.
func builtFor(t *testing.T, of target.Target) *image.Output {
	t.Helper()
	built, err := image.Load(filepath.Join(os.Getenv(lane.ImagesVariable), "..", of.Name))
	must(t, err)
	return built
}

// serve starts a web server, and returns its host and port for this machine and its URL for guests.
func serve(t *testing.T, h http.Handler) (here, guests string) {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), strings.Replace(server.URL, "127.0.0.1", "10.0.2.2", 1)
}

// TestBoardBoot boots a machine that joins no cluster, runs a container on it, and presses its power button. Its minutes include
// those of a warm build.
func TestBoardBoot(t *testing.T) {
	lane.Long(t, 8, lane.ARM64)
	built := builtImage(t)
	pace := newPace(t, busyPace)
	m := newTestVM(t, built, VMOptions{Pace: pace, Config: []byte("cairn: {" + idleAgent + "}")})
	power(t, m)
	timed(t, m, `slot a \(confirmed\)`, "containerd ready")
	noPhaseFailed(t, m)
	answers(t, m, "ctr run --rm "+built.HelloTag+" probe /bin/busybox uname -m", `(?m)^(aarch64|armv7l)$`)
	powerOff(t, m)
}

// TestBoardServer boots a server with 1 GiB to a served page, gives it an image for amd64, and pulls its plug.
func TestBoardServer(t *testing.T) {
	lane.Release(t, 30, lane.ARM64, lane.ARMv7)
	built := builtImage(t)
	here, guests := serve(t, registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	foreign, err := tarball.ImageFromPath(builtFor(t, target.AMD64).Hello, nil)
	must(t, err)
	tag, err := name.NewTag(here + "/till:1")
	must(t, err)
	must(t, remote.Write(tag, foreign))
	s := newShopMachine(t, busyPace, fmt.Sprintf("cairn: {registries: {mirrors: {shop.example: {endpoint: [%q]}}}}", guests))
	check(within(t, bootLimit), t, s.VM, built, s.o.Dir)

	does(t, s, "kubectl run till --image shop.example/till:1")
	t.Log(shows(t, s, "kubectl events --for pod/till", `WrongArchitecture .* shop.example/till:1 is for linux/amd64, and node vm-1 is `+built.Target.Platform))
	showsProblem(t, s, problem.PodCrashing, "^Pod default/till: .* 255")
	does(t, s, "kubectl delete pod till")
	shows(t, s, "kubectl get --raw /api/v1/nodes/vm-1/proxy/metrics | grep ^cairn", `cairn_disk_written_bytes_total{process="store"} [1-9]`)
	t.Log(showsStatus(t, s, `(?s)^Healthy.*Written +[\d.]+ MB since the start: [^\n]*store`))
	t.Run("ten plugs", func(plugs *testing.T) { testTenPlugs(t.Context(), plugs, s) })
	must(t, s.Stop(within(t, bootLimit)))
	checkDataClean(t, s.VM)
}

// testTenPlugs pulls the plug right after a pod was created, and then at a later moment of each of nine boots.
// TestVMPulledPlug lets every boot finish, which takes an emulated board an hour. The machine runs until life ends.
func testTenPlugs(life context.Context, t *testing.T, s *shopMachine) {
	must(t, s.cluster.createPod(within(t, bootLimit), "plug", s.image))
	for _, moment := range []string{
		"starting slot a", `phase \S+ boot disk`, `phase \S+ data`, `phase \S+ config`, `phase \S+ network`,
		"containerd started", "store started", "store ready", "containerd ready", `node \S+ Ready after`,
	} {
		must(t, s.Kill())
		must(t, s.Start(life))
		expect(t, s.VM, moment)
		t.Logf("%q %.0f s after power-on", moment, time.Since(s.PowerOn()).Seconds())
	}
	_, err := s.cluster.WaitPod(within(t, bootLimit), "plug")
	must(t, err)
	must(t, FetchPage(within(t, bootLimit), s.Page()))
	t.Logf("the new pod runs and the page is served %.0f s after power-on", time.Since(s.PowerOn()).Seconds())
}

// TestBoardWiFi has a machine join an access point on a second simulated radio of its own kernel.
func TestBoardWiFi(t *testing.T) {
	lane.Release(t, 4, lane.ARM64, lane.ARMv7)
	m := newTestVM(t, builtImage(t), VMOptions{MemoryMiB: 512, Config: []byte(`cairn: {` + idleAgent + `, zram: 100%,
  modules: [mac80211_hwsim], wifi_country: DE, wifi: [{name: elsewhere}, {name: Bäckerei 7, passphrase: "fresh #bread"}]}`)})
	power(t, m)
	command(t, m, "ip address add 192.168.7.1/24 dev wlan1")
	does(t, m, "cat >/tmp/dhcp", "interface wlan1\nstart 192.168.7.20\nend 192.168.7.20\nlease_file /tmp/leases\nopt subnet 255.255.255.0\nopt router 192.168.7.1")
	accessPoint := func(passphrase string) {
		does(t, m, "cat >/tmp/ap", "network={\nssid=\"Bäckerei 7\"\nmode=2\nfrequency=2437\nproto=RSN\npairwise=CCMP\nkey_mgmt=WPA-PSK\npsk=\""+passphrase+"\"\n}")
	}
	accessPoint("stale bread")
	does(t, m, "wpa_supplicant -B -i wlan1 -c /tmp/ap -P /tmp/ap.pid && udhcpd /tmp/dhcp")
	expect(t, m, "wifi: the access point refuses the passphrase")
	accessPoint("fresh #bread")
	does(t, m, "kill -HUP $(cat /tmp/ap.pid)")
	expect(t, m, "wifi: connected")
	showsStatus(t, m, `192.168.7.20/24 \(wlan0\)`)
	shows(t, m, "ip route get 192.0.2.1", "dev eth0")

	does(t, m, "wpa_cli -i wlan0 terminate")
	expect(t, m, "wifi: wpa_supplicant ended", "wifi: connected")
	shows(t, m, "grep SwapTotal /proc/meminfo", `\b[45]\d{5} kB`)
}

// TestBoardRaspberryPi boots the card in a Pi 3, from U-Boot on, and updates its firmware. Each boot ends with a power cut.
// U-Boot cannot read the card of QEMU's Pi 2.
func TestBoardRaspberryPi(t *testing.T) {
	lane.Release(t, 8, lane.ARM64)
	built := builtImage(t)
	m := newTestVM(t, built, VMOptions{Firmware: vm.RaspberryPi, DiskSize: 8 << 30, Config: []byte("cairn: {" + idleAgent + "}")})
	const old = "0ld0ld0"
	id, err := imagefile.ReadFile(m.Disk(), partition.System, firmware.IDFile)
	must(t, err)
	uBoot, err := imagefile.ReadFile(m.Disk(), partition.System, "u-boot.bin")
	must(t, err)
	must(t, imagefile.Put(m.Disk(), partition.System, disk.Files{firmware.IDFile: []byte(old), "u-boot.bin": bytes.ReplaceAll(uBoot, id, []byte(old))}))
	for _, boot := range []struct {
		by            vm.Firmware
		command, want string
	}{
		{vm.RaspberryPi, "cairnctl firmware; cairnctl firmware update >/dev/null 2>&1 & until [ -s /run/cairn/sys/b-start.elf ]; do :; done", old + " runs"},
		{vm.RaspberryPi, "cairnctl firmware && cairnctl firmware update && ! cairnctl firmware confirm && grep tryboot /proc/modules", old + " runs"},
		{vm.RaspberryPiTrial, "cairnctl firmware && cairnctl firmware confirm", string(id) + " is on trial"},
		{vm.RaspberryPi, "cmp /run/cairn/sys/b-start.elf " + firmware.Dir + "/start.elf && cairnctl firmware -o json", `"running": "` + string(id)},
	} {
		m.o.Firmware = boot.by
		power(t, m)
		expect(t, m, "the device tree is the slot's, for Raspberry Pi 3 Model B", "services started")
		if line, ok := m.Console().Find(regexp.MustCompile("Hit any key")); ok {
			t.Errorf("U-Boot says %q", line.Text)
		}
		t.Logf("services started %.0f s after power-on", time.Since(m.PowerOn()).Seconds())
		t.Log(showsStatus(t, m, `Board +Raspberry Pi 3 Model B`))
		shows(t, m, "cat /proc/consoles /sys/class/vtconsole/*/name", `(?s)ttyS1.*tty0.*frame buffer`)
		upgradesOf(t, m)
		t.Log(answers(t, m, boot.command, boot.want))
		must(t, m.Kill())
		if !bytes.Equal(firstSector(t, m.Disk()), firstSector(t, built.Disk)) {
			t.Fatal("the boot changed the MBR, by which the Pi's ROM finds the firmware")
		}
	}
}

// TestBoardStore runs the store's conformance suite and a sample of chaos on the image's kernel.
func TestBoardStore(t *testing.T) {
	lane.Release(t, 20, lane.ARM64, lane.ARMv7)
	built, dir := builtImage(t), t.TempDir()
	b, err := image.New(t.Context(), image.Options{Repo: "../..", Target: built.Target})
	must(t, err)
	env, err := b.StoreEnv(t.Context())
	must(t, err)
	compile := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags=-s", "-tags", binaries.Tags, "-o", dir, "../../pkg/store", "../store/chaos")
	compile.Env = slices.Concat(os.Environ(), built.Target.GoEnv(), env)
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	_, url := serve(t, http.FileServer(http.Dir(dir)))
	slower := upgradePace
	if built.Target == target.ARMv7 {
		slower *= 4 // at upgradePace, three members and their clients use up the emulated processors
	}
	pace := newPace(t, slower)
	m := newTestVM(t, built, VMOptions{Pace: pace, MemoryMiB: 2048, Config: []byte("cairn: {" + idleAgent + "}")})
	power(t, m)
	command(t, m, "cairnctl stop containerd")
	for program, test := range map[string]string{"store.test": "TestConformance", "chaos.test": "TestCluster"} {
		t.Run(test, func(t *testing.T) {
			const line = "cd /var && wget -q %s/%s && chmod +x %[2]s && TMPDIR=/var CAIRN_LANE=unit CAIRN_CHAOS_STORE=/usr/bin/cairn-store ./%[2]s -test.v -test.run '^%s$' 2>&1"
			out, err := m.Run(within(t, time.Hour), fmt.Sprintf(line, url, program, test))
			if err != nil || !strings.Contains(out, "--- PASS: "+test+"/") {
				t.Fatalf("%v\n%s", err, out)
			}
			t.Logf("%d cases pass", strings.Count(out, "--- PASS: "+test+"/"))
		})
	}
}

// TestMixed forms a cluster of an amd64 server and an agent with 512 MiB of each ARM target, has their pods meet, and
// upgrades all from one release directory.
func TestMixed(t *testing.T) {
	lane.Release(t, 35, lane.Mixed)
	pace, err := vm.NewPace(t.Context(), upgradePace, target.All...)
	must(t, err)
	f, r, wire := &wiredVMs{dir: t.TempDir(), pace: pace}, newReleases(t), vm.NewWire(nil)
	for i, of := range target.All {
		built, address := builtFor(t, of), fmt.Sprintf("10.89.0.%d", 11+i)
		r.add(t, vary(t, built, variant.Variant{Version: nextVersion}))
		memory, role := 512, "role: agent, server_url: https://10.89.0.11:6443"
		if i == 0 {
			memory, role = 1024, "role: server"
		}
		m := newTestVM(t, built, VMOptions{
			Name: of.Name, MemoryMiB: memory, Wire: wire, Address: mustPrefix(address), Pace: pace,
			Config: fmt.Appendf(nil, "cairn: {%s, token: %s, cluster: {node_ip: %s}, upgrade: {source: %q}, health: {settle: 10s}}", role, fleetToken, address, r.url),
		})
		f.all = append(f.all, m)
	}
	defer f.explain(t)
	f.form(t)
	ctx := within(t, 2*clusterLimit)
	pods := waitPods(ctx, t, f.api, "spread", len(f.all))
	for i, m := range f.all {
		must(t, f.fetch(ctx, pods[m.Name()], pods[f.all[(i+1)%len(f.all)].Name()].Status.PodIP+":8080"))
		used, err := UsedMemory(ctx, m)
		must(t, err)
		t.Logf("%s uses %d MiB", m.Name(), used>>20)
	}
	begin := time.Now()
	does(t, f.all[0], "kubectl create --validate=false -f -", "apiVersion: cairn-os.io/v1\nkind: Upgrade\nmetadata: {name: all}\nspec: {version: "+nextVersion+"}")
	if where := (servers{[]*Cluster{f.api}, pace}).awaitUpgrade(ctx, t, "Done"); where != "Done: amd64 arm64 armv7" {
		t.Errorf("nodes are %q", where)
	}
	t.Logf("upgraded in %s", f.took(begin))
}
