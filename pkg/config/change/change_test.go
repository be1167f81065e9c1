package change

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/config"
)

func TestBetween(t *testing.T) {
	file := func(path, content string) string {
		return "write_files: [{path: " + path + ", content: " + content + "}]\n"
	}
	const policy = "cairn: {cluster: {kube_apiserver_args: [audit-policy-file=/var/a]}}"
	const database = "cairn: {datastore: {endpoint: 'postgres://db/shop', ca_file: /var/a}}"
	for _, tt := range []struct{ from, to, want string }{
		{"hostname: a", "hostname: a", "[] [] []"},
		{"cairn: {labels: {a: b}}", "cairn: {taints: ['a:NoSchedule'], ntp_servers: [a]}", "[] [node cairnd] []"},
		{"{}", "cairn: {environment: {A: b}, time_zone: UTC, network: {search: [a]}}", "[files name servers] [containerd control node cairnd dns] []"},
		{"ssh_authorized_keys: ['github:a']", "ssh_authorized_keys: ['github:b']", "[ssh keys] [cairnd] []"},
		{"{}", "ssh_authorized_keys: ['github:a', 'github:b']", "[ssh keys] [cairnd] []"},
		{"ssh_authorized_keys: ['github:a']", "{}", "[ssh keys] [cairnd] []"},
		{"{}", "cairn: {backup: {folder: /var/lib/usb, passphrase: oven tulip gravel}}", "[] [cairnd] []"},
		{"{}", "cairn: {hub: {port: 8443}}", "[] [control node] []"},
		{"{}", "cairn: {fleet: {url: 'https://hub', token: 'K10" + strings.Repeat("5f", 32) + "::a:" + strings.Repeat("x", 32) + "'}}", "[] [cairnd] []"},
		{"hostname: a", "hostname: b\nrun_cmd: [a]\ncairn: {labels: {a: b}}", "[] [node] [hostname run_cmd]"},
		{"{}", "cairn: {cluster: {disable: [flannel]}}", "[] [] [cairn.cluster.disable]"},
		{"{}", "cairn: {cluster: {kubelet_args: [resolv-conf=/var/resolv.conf]}}", "[] [node dns] []"},
		{"{}", "cairn: {network: {nameservers: [10.0.0.2]}}", "[name servers] [dns node] []"},
		{file("/var/a", "old") + policy, file("/var/a", "new") + policy, "[files] [containerd control] []"},
		{file("/var/b", "old") + policy, file("/var/b", "new") + policy, "[files] [containerd] []"},
		{file("/var/a", "old") + database, file("/var/a", "new") + database, "[files] [containerd] [cairn.datastore.ca_file]"},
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

func TestStoreGetsNewCAs(t *testing.T) {
	for endpoint, want := range map[string]bool{"": false, "postgres://db/shop": true} {
		var from config.Config
		from.Cairn.Datastore.Endpoint = endpoint
		to := from
		to.Cairn.Network.CACerts = []string{"a new one"}
		if p := Between(&from, &to); slices.Contains(p.Restart, "store") != want {
			t.Errorf("with the datastore %q, %v restart; want the store among them: %v", endpoint, p.Restart, want)
		}
	}
}
