package change

import (
	"fmt"
	"testing"

	"github.com/cairn-os/cairn/pkg/config"
)

func TestBetween(t *testing.T) {
	for _, tt := range []struct{ from, to, want string }{
		{"hostname: a", "hostname: a", "[] [] []"},
		{"cairn: {labels: {a: b}}", "cairn: {taints: ['a:NoSchedule'], ntp_servers: [a]}", "[] [node cairnd] []"},
		{"{}", "cairn: {environment: {A: b}, time_zone: UTC, network: {search: [a]}}", "[files name servers] [containerd control node cairnd dns] []"},
		{"ssh_authorized_keys: ['github:a']", "ssh_authorized_keys: ['github:b']", "[ssh keys] [cairnd] []"},
		{"{}", "ssh_authorized_keys: ['github:a', 'github:b']", "[ssh keys] [cairnd] []"},
		{"ssh_authorized_keys: ['github:a']", "{}", "[ssh keys] [cairnd] []"},
		{"{}", "cairn: {backup: {folder: /var/lib/usb, passphrase: oven tulip gravel}}", "[] [cairnd] []"},
		{"hostname: a", "hostname: b\nrun_cmd: [a]\ncairn: {labels: {a: b}}", "[] [node] [hostname run_cmd]"},
	} {
		from, err := config.Parse("from", []byte(tt.from))
		to, err2 := config.Parse("to", []byte(tt.to))
		if err != nil || err2 != nil {
			t.Fatal(err, err2)
		}
		if p := Between(from, to); fmt.Sprint(p.Steps, p.Restart, p.Reboot) != tt.want {
			t.Errorf("from %q to %q: %+v; want %s", tt.from, tt.to, p, tt.want)
		}
	}
}

func TestUndone(t *testing.T) {
	for text, want := range map[string]bool{
		"cairn: {labels: {a: b}}": true, "cairn: {sysctls: {a.b: c}}": false, "cairn: {network: {interfaces: {eth0: {dhcp: true, mtu: 9000}}}}": false,
	} {
		if tried, err := config.Parse("tried", []byte(text)); err != nil || Undone(tried, &config.Config{}) != want {
			t.Errorf("Undone(%s) is not %v: %v", text, want, err)
		}
	}
}
