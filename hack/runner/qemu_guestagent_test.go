package runner

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
)

// hypervisor is the host's end of a guest agent's port.
type hypervisor struct {
	conn    net.Conn
	answers *bufio.Reader
}

func (h hypervisor) send(t *testing.T, command, arguments string) {
	t.Helper()
	must(t, h.conn.SetDeadline(time.Now().Add(bootLimit)))
	_, err := fmt.Fprintf(h.conn, `{"execute": %q, "arguments": {%s}}`+"\n", command, arguments)
	must(t, err)
}

// wants sends a command, and returns the answer, which must contain a text.
func (h hypervisor) wants(t *testing.T, command, arguments, text string) string {
	t.Helper()
	h.send(t, command, arguments)
	answer, err := h.answers.ReadString('\n')
	must(t, err)
	if !strings.Contains(answer, text) {
		t.Errorf("the answer to %s is %s; want %s in it", command, answer, text)
	}
	return answer
}

// enabled returns the commands that the agent offers, sorted.
func (h hypervisor) enabled(t *testing.T) (names []string) {
	t.Helper()
	var info struct {
		Return struct {
			Commands []struct {
				Name    string
				Enabled bool
			} `json:"supported_commands"`
		}
	}
	must(t, json.Unmarshal([]byte(h.wants(t, "guest-info", "", `"return"`)), &info))
	for _, c := range info.Return.Commands {
		if c.Enabled {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return names
}

// TestVMGuestAgent plugs the agent's port into a running machine, and then restarts that with the port. The machine has a config file
// of the agent that allows more.
func TestVMGuestAgent(t *testing.T) {
	lane.Long(t, 3, lane.VM)
	const wider = `write_files: [{path: /etc/qemu/qemu-ga.conf, content: "[general]\nallow-rpcs=guest-exec\n"}]` + "\n"
	const agents = "ps -o comm"
	dir, err := os.MkdirTemp("", "qga") // a socket's path must be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "socket")
	m := vmWith(t, VMOptions{CPUs: 1}, wider+fmt.Sprintf(usbSeed, "guest", ""))
	m.o.Drive = append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"),
		"-device", "virtio-serial-pci", "-chardev", "socket,id=agent,server=on,wait=off,path="+socket)
	power(t, m)
	expect(t, m, "services started")
	noPhaseFailed(t, m)
	lacks(t, does(t, m, agents), "qemu-ga")

	must(t, m.machine.Plug(t.Context(), map[string]string{"driver": "virtserialport", "chardev": "agent", "name": "org.qemu.guest_agent.0"}))
	conn, err := net.Dial("unix", socket)
	must(t, err)
	defer conn.Close()
	h := hypervisor{conn, bufio.NewReader(conn)}
	shows(t, m, agents, "qemu-ga")
	shows(t, m, "ip -4 address", `10\.0\.2\.15`)
	h.wants(t, "guest-network-get-interfaces", "", `"ip-address": "10.0.2.15"`)
	h.wants(t, "guest-get-host-name", "", `"host-name": "guest"`)
	h.wants(t, "guest-get-osinfo", "", `"id": "cairn"`)
	for command, arguments := range map[string]string{
		"guest-exec":                    `"path": "/bin/touch", "arg": ["/run/touched"]`,
		"guest-file-open":               `"path": "/run/touched", "mode": "w"`,
		"guest-set-user-password":       `"username": "root", "password": "dGVzdA==", "crypted": false`,
		"guest-ssh-add-authorized-keys": `"username": "root", "keys": ["ssh-ed25519 AAAA test"]`,
		"guest-fsfreeze-freeze":         "",
		"guest-set-time":                "",
	} {
		h.wants(t, command, arguments, "the command is not allowed")
	}
	does(t, m, "test ! -e /run/touched")
	want := []string{
		"guest-fsfreeze-status", "guest-get-host-name", "guest-get-osinfo", "guest-get-time", "guest-info", "guest-network-get-interfaces",
		"guest-ping", "guest-shutdown", "guest-sync", "guest-sync-delimited",
	}
	if got := h.enabled(t); !slices.Equal(got, want) {
		t.Errorf("the agent offers %v; want %v", got, want)
	}
	t.Log(does(t, m, "grep -E 'VmRSS|RssAnon' /proc/$(pidof qemu-ga)/status"))

	does(t, m, "kill -KILL $(pidof qemu-ga)")
	expect(t, m, "guest agent: .* it starts again")
	shows(t, m, agents, "qemu-ga")
	h.wants(t, "guest-ping", "", `"return"`)
	lacks(t, does(t, m, "cairnctl status --verbose || true"), "qemu-ga|guest agent:")

	from := m.Console().Len()
	h.send(t, "guest-shutdown", `"mode": "reboot"`) // it has no answer
	line, _, err := m.Console().Wait(within(t, bootLimit), regexp.MustCompile(`the node is down|Linux version`), from)
	must(t, err)
	if !strings.Contains(line.Text, "the node is down") {
		t.Fatal("the machine was reset instead of shut down")
	}
	expect(t, m, "the node is down: reboot", "services started")
	shows(t, m, agents, "qemu-ga")
	h.wants(t, "guest-ping", "", `"return"`)
	h.send(t, "guest-shutdown", "")
	select {
	case <-m.Done():
	case <-within(t, bootLimit).Done():
		t.Fatal("the machine does not power off")
	}
	checkDataClean(t, m)
}
