package runner

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/iso9660"
	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/build/disk"
)

// k3osFile returns one of the config files of k3OS's owners, by its number. Pairs of old and new text fit it to the test's network.
func k3osFile(t *testing.T, number string, pairs ...string) string {
	t.Helper()
	names, _ := filepath.Glob("../../pkg/config/testdata/k3os/" + number + "-*.yaml")
	if len(names) != 1 {
		t.Fatalf("config file %s: %v", number, names)
	}
	text, err := os.ReadFile(names[0])
	must(t, err)
	return strings.NewReplacer(pairs...).Replace(string(text))
}

// nativeWith starts a machine that has a config file as a source of its own, as its owner wrote it. See startNative for number.
func nativeWith(t *testing.T, number int, document string) *Native {
	t.Helper()
	state := t.TempDir()
	dir := filepath.Join(state, "var/lib/cairn/config.d")
	must(t, os.MkdirAll(dir, 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "k3os.yaml"), []byte(document), 0o600))
	return startNative(t, number, NativeOptions{State: state})
}

// TestNativeK3OS gives k3OS's config files to machines, and looks for their effect on Kubernetes. TestVMConfig looks at the rest.
func TestNativeK3OS(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	t.Run("07 with 02 and 09", func(t *testing.T) {
		server := nativeWith(t, 7, k3osFile(t, "07", "192.0.2.2", "10.88.0.7"))
		agent := nativeWith(t, 8, k3osFile(t, "02", "192.0.2.10", "10.88.0.7"))
		nativeWith(t, 9, k3osFile(t, "09", "192.0.2.10", "10.88.0.7"))
		shows(t, server, "kubectl get nodes -o wide -L zone --no-headers",
			`native-9 +Ready .*\nnode-0 +Ready .* 10\.88\.0\.7 +203\.0\.113\.7 .*\nnode-d +Ready .* garage$`)
		shows(t, server, "kubectl get node node-0 -o jsonpath='[{.spec.taints}]'", `^\[\]$`)
		shows(t, server, "kubectl get endpointslice kubernetes --no-headers", ` 10\.88\.0\.7 `)
		showsStatus(t, agent, `a plain secret does not prove`)
	})
	t.Run("01", func(t *testing.T) {
		m := nativeWith(t, 7, k3osFile(t, "01"))
		shows(t, m, "kubectl get node till-07 -o jsonpath='{.metadata.labels.region} {.spec.taints}'", `^south .*"NoSchedule","key":"role","value":"till"`)
		shows(t, m, "kubectl get --raw /api/v1/nodes/till-07/proxy/healthz", `^ok`) // not through the proxy, which is not there
	})
	t.Run("05", func(t *testing.T) {
		// Logs mask a password wherever it stands, and this one is part of the host's name.
		m := nativeWith(t, 7, k3osFile(t, "05", "password: example", "password: 7Gq-till-pw"))
		shows(t, m, "cairnctl logs store", `db\.example\.com`)
		shows(t, m, "find /var/lib/cairn -path '*/cairn/store/*' | wc -l", `^0$`)
	})
	t.Run("06", func(t *testing.T) {
		m := nativeWith(t, 7, k3osFile(t, "06"))
		shows(t, m, "kubectl get namespace/till helmchart/app -n kube-system -o name", `namespace/till\nhelmchart.*/app$`)
		fails(t, m, "crictl pull docker.io/library/none:1", `none:1`)
		shows(t, m, "cairnctl logs containerd", `192\.0\.2\.5:5000`)
	})
	t.Run("11", func(t *testing.T) {
		m := nativeWith(t, 7, k3osFile(t, "11"))
		shows(t, m, "kubectl get nodes --no-headers", `^server-1-[0-9a-f]{6} +Ready`)
		shows(t, m, `kubectl get --raw /metrics | grep -oE '^(etcd_request|node_collector|scheduler)_' | sort -u`, `etcd_request_\nnode_collector_\nscheduler_$`)
	})
}

// ownersKey matches the key that the config files have.
var ownersKey = regexp.MustCompile(`ssh-ed25519 \S+ owner@laptop`)

func (m *VM) publicKey() string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(m.shell.signer.PublicKey())))
}

// vmWith makes a machine whose seed is config file, with the test's key for the owner's.
func vmWith(t *testing.T, o VMOptions, document string) *VM {
	t.Helper()
	m := newTestVM(t, builtImage(t), o)
	reseed(t, m, "config.yaml", document)
	return m
}

// reseed makes m's disk a new copy of the image, with config file as seed/name. Without a config file it has no seed.
func reseed(t *testing.T, m *VM, name, document string) {
	t.Helper()
	must(t, disk.Copy(builtImage(t).Disk, m.Disk()))
	must(t, os.Truncate(m.Disk(), m.o.DiskSize))
	if document != "" {
		must(t, imagefile.Seed(m.Disk(), map[string][]byte{name: ownersKey.ReplaceAllLiteral([]byte(document), []byte(m.publicKey()))}))
	}
}

// served returns the URL at which a virtual machine gets the text that text returns.
func served(t *testing.T, text func() string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text()) }))
	t.Cleanup(s.Close)
	return strings.Replace(s.URL, "127.0.0.1", "10.0.2.2", 1)
}

// keyboard returns a machine's input, and a function that types a line once the console has asked with prompt.
func keyboard(t *testing.T) (io.Reader, func(m *VM, prompt, line string)) {
	r, w, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { r.Close(); w.Close() })
	return r, func(m *VM, prompt, line string) {
		t.Helper()
		_, err := m.machine.WaitConsole(within(t, bootLimit), regexp.MustCompile(prompt))
		must(t, err)
		_, err = fmt.Fprintln(w, line)
		must(t, err)
	}
}

// TestVMConfig gives config files to real machines, and looks for their effect on the system.
func TestVMConfig(t *testing.T) {
	lane.Long(t, 6, lane.VM)
	const (
		keys  = "ssh_authorized_keys: [ssh-ed25519 AAAA owner@laptop]\n"
		agent = "server_url: 'https://10.0.2.2:1', token: none" // it costs no control plane
	)
	t.Run("01", func(t *testing.T) {
		input, answer := keyboard(t)
		m := vmWith(t, VMOptions{Input: input}, k3osFile(t, "01"))
		m.o.Drive = append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), "-drive", "if=none,id=cd,media=cdrom,file="+cd(t, "k3os: {"+agent+"}"), "-device", "ide-cd,drive=cd")
		power(t, m)
		answer(m, `till-07 login: `, "rancher")
		answer(m, `Password: `, "example")
		answer(m, `till-07:.*# `, "echo $((6*7)) $(sudo id -u)")
		expect(t, m, `42 0`)
		shows(t, m, "cat /run/order /etc/motd /proc/sys/kernel/kptr_restrict /etc/environment", `^init\nboot\nrun\ntill 7\n1\nhttp_proxy="http://192.0.2.9:3128"`)
		showsStatus(t, m, `(?s)agent.*192\.0\.2\.123`)
		conn, err := net.Dial("tcp", m.shell.addr)
		must(t, err)
		defer conn.Close()
		_, err = m.shell.login(conn, ssh.Password("example"))
		if err == nil || !strings.Contains(err.Error(), "unable to authenticate") {
			t.Errorf("ssh with the password: %v; want a refusal", err)
		}
	})
	t.Run("12 under a wrong name, with a key by URL", func(t *testing.T) {
		m := newTestVM(t, builtImage(t), VMOptions{})
		reseed(t, m, "config.yaml.txt", k3osFile(t, "12")+"ssh_authorized_keys: ["+served(t, m.publicKey)+"]\n")
		power(t, m)
		expect(t, m, `joins no cluster`, `config.yaml.txt:4: k3os.dns_nameservers`, `--flannel-backend`, `keys fetched: 1`)
		showsStatus(t, m, `(?s)ConfigUnusable.*server-1.*\nNode +none: `)
		fails(t, m, "cairnctl config check", `write --cluster-init`)
		answers(t, m, "find /var/lib/cairn -path '*/cairn/store/*' | wc -l", `^0$`)
		// As the manual says.
		answers(t, m, `mount -o remount,rw /run/cairn/sys && cd /run/cairn/sys/seed && (tail -n 1 config.yaml.txt; echo "k3os: {`+agent+`}") > config.yaml &&
			rm config.yaml.txt && mount -o remount,ro /run/cairn/sys && cairnctl config check && cairnctl reboot`, `(?m)^ok`)
		expect(t, m, `shutting down`, `services started`)
		showsStatus(t, m, `generation 1`)
	})
	t.Run("bond and VLANs", func(t *testing.T) {
		// Debian's kernel has e1000 before virtio_net, so the last card is eth0. If an update changes that, owners' cards change places too.
		m := vmWith(t, VMOptions{}, keys+"cairn: {"+agent+`, network: {interfaces: {bond0: {bond: [eth1], dhcp: true, addresses: [192.0.2.9/24]},
  eth2.10: {addresses: [198.51.100.1/24]}, eth2.11: {addresses: [203.0.113.1/24]}, enp3s0: {dhcp: true},
  far: {driver: e1000}, far.10: {addresses: [198.51.100.2/24]}}}}`)
		m.o.Drive = append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), // a cable between two further cards
			"-netdev", "hubport,id=b,hubid=1", "-device", "virtio-net-pci,netdev=b,romfile=,addr=0x1d",
			"-netdev", "hubport,id=c,hubid=1", "-device", "e1000,netdev=c,romfile=,addr=0x1e")
		power(t, m)
		expect(t, m, `services started`)
		shows(t, m, "grep Mode /proc/net/bonding/bond0; ip -o addr show bond0", `(?s)active-backup.*inet 192\.0\.2\.9.*inet 10\.0\.2\.15`)
		showsError(t, m, "arping -D -c 1 -w 2 -I eth2.10 198.51.100.2", `Received 1`) // with -D, an answer is a failure
		shows(t, m, "arping -D -c 1 -w 2 -I eth2.11 198.51.100.2", `Received 0`)
		showsStatus(t, m, `\nNetwork .*is up; enp3s0 is not found\n`)
		shows(t, m, "dmesg | grep 'interfaces not found'", `interfaces=enp3s0 cards="eth0 \([0-9a-f:]+, e1000\), eth1 \([0-9a-f:]+, virtio_net\), eth2 `)
		noPhaseFailed(t, m)
	})
	slirp := []string{"192.0.2.81", "10.0.2.15", "192.0.2.82", "10.0.2.15", "192.0.2.1", "10.0.2.2"}
	second := []string{"-netdev", "user,id=b,net=10.0.3.0/24", "-device", "virtio-net-pci,netdev=b,romfile=,addr=0x1e"}
	for _, tt := range []struct{ name, document, line, want string }{
		{"03", k3osFile(t, "03", slirp...), "ip addr show eth0 | grep inet; ip route; cat /etc/resolv.conf",
			`(?s)^inet 10\.0\.2\.15/24[^\n]*\ndefault via 10\.0\.2\.2 dev eth0 +metric 10.*nameserver 10\.0\.2\.2\nnameserver 198\.51\.100\.1`},
		{"04", k3osFile(t, "04", slirp...), "ip route | sed -n 1p; kubectl get nodes -o wide", `(?s)dev eth0 +metric 10\d .*pi-2 .* 10\.0\.3\.15 `},
		{"08", k3osFile(t, "08"), "date +%Z; cat /etc/timezone; cairnctl config show", `(?s)^JST\nAsia/Tokyo\n.*time_zone = Asia/Tokyo`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := vmWith(t, VMOptions{}, tt.document)
			m.o.Drive = append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), second...)
			power(t, m)
			expect(t, m, `services started`)
			shows(t, m, tt.line, tt.want)
			noPhaseFailed(t, m)
		})
	}
}

func noPhaseFailed(t *testing.T, m *VM) {
	t.Helper()
	if line, found := m.Console().Find(regexp.MustCompile(`phase .* failed`)); found {
		t.Error(line.Text)
	}
}

// drive returns QEMU's options for a disk at a device.
func drive(path, device string) []string {
	id := "d" + strings.TrimSuffix(filepath.Base(path), ".img")
	return []string{"-drive", "if=none,format=raw,cache=writethrough,id=" + id + ",file=" + path, "-device", device + ",drive=" + id}
}

// cd returns the image of a CD with the file user-data.
func cd(t *testing.T, document string) string {
	t.Helper()
	dir, path := t.TempDir(), filepath.Join(t.TempDir(), "cd.iso")
	must(t, os.WriteFile(filepath.Join(dir, "user-data"), []byte(document), 0o600))
	f, err := os.Create(path)
	must(t, err)
	defer f.Close()
	fs, err := iso9660.Create(file.New(f, false), 0, 0, 2048, dir)
	must(t, err)
	must(t, fs.Finalize(iso9660.FinalizeOptions{RockRidge: true, VolumeIdentifier: "cidata"}))
	must(t, f.Truncate(1<<20))
	return path
}
