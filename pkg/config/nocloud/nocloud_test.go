package nocloud_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/nocloud"
)

const (
	key  = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBStKn/QQFypy7oFLRpImiuY2KgmaQev4oTcwgEn/rxr ana@laptop"
	hash = "$5$saltsalt$0123456789012345678901234567890123456789012"
	head = "#cloud-config\n"
)

var filled = strings.NewReplacer("KEY", key, "HASH", hash)

func source(name, text string) []config.Source {
	return []config.Source{{Name: name, Data: []byte(filled.Replace(text))}}
}

// translations are files, the config files that mean the same, and the paths of their warnings.
var translations = []struct{ name, file, text, want, warned string }{
	{"Proxmox", nocloud.UserData, head + `hostname: VM107
manage_etc_hosts: true
fqdn: VM107.example.com
user: ana
password: HASH
ssh_authorized_keys:
  - KEY
chpasswd:
  expire: False
users:
  - default
package_upgrade: true
`, "{hostname: vm107, ssh_authorized_keys: [KEY], cairn: {password: HASH}}", "user package_upgrade"},
	{"Proxmox with root", nocloud.UserData, head + "user: root\ndisable_root: False\nhostname: a\n", "hostname: a", ""},
	{"Proxmox", nocloud.MetaData, "instance-id: 3f786850e387550fdab836ed7e6dc881de23001b\n", "{}", ""},
	{"Proxmox", nocloud.NetworkConfig, `version: 1
config:
    - type: physical
      name: eth0
      mac_address: 'bc:24:11:00:00:01'
      subnets:
      - type: static
        address: '10.0.0.7'
        netmask: '255.255.255.0'
        gateway: '10.0.0.1'
      - type: static6
        address: 'fd00::7/64'
        gateway: 'fd00::1'
    - type: physical
      name: eth1
      mac_address: 'bc:24:11:00:00:02'
      subnets:
      - type: dhcp4
      - type: ipv6_slaac
    - type: nameserver
      address:
      - '10.0.0.2'
      search:
      - 'example.com'
`, `cairn: {network: {nameservers: [10.0.0.2], search: [example.com], interfaces: {eth1: {mac: "bc:24:11:00:00:02", dhcp: true},
  eth0: {mac: "bc:24:11:00:00:01", addresses: [10.0.0.7/24, "fd00::7/64"], gateway: 10.0.0.1, routes: [{to: "::/0", via: "fd00::1"}]}}}}`, ""},
	{"Proxmox without addresses", nocloud.NetworkConfig, "version: 1\nconfig:\n    - type: nameserver\n      address:\n      - '10.0.0.2'\n",
		"cairn: {network: {nameservers: [10.0.0.2]}}", ""},
	{"virt-install", nocloud.UserData, head + `chpasswd:
  list: |
    root:s3cr:et
  expire: True
users:
  - default
  - name: root
    ssh_authorized_keys:
      - KEY
runcmd:
- echo "Disabled by virt-install" > /etc/cloud/cloud-init.disabled
`, "{ssh_authorized_keys: [KEY], run_cmd: [], cairn: {password: 's3cr:et'}}", "chpasswd.expire runcmd[0]"},
	{"cloud-localds", nocloud.MetaData, "{\n\"instance-id\": \"iid-local01\",\n\"local-hostname\": \"till\",\n\"dsmode\": \"local\"\n}\n", "hostname: till", ""},
	{"keys by name", nocloud.MetaData, "public-keys: {ana: KEY}", "ssh_authorized_keys: [KEY]", ""},
	{"Imager 1", nocloud.UserData, head + `hostname: till-07
packages:
- avahi-daemon
users:
- name: pi
  groups: users,adm,sudo
  lock_passwd: false
  passwd: HASH
timezone: Europe/Berlin
runcmd:
- localectl set-x11-keymap "de" pc105
- setupcon -k --force || true
`, "{hostname: till-07, run_cmd: [], cairn: {password: HASH, time_zone: Europe/Berlin}}", "packages users[0].name runcmd[0] runcmd[1]"},
	{"Imager 2", nocloud.UserData, head + `keyboard: {model: pc105, layout: "de"}
user:
  name: "ana"
  shell: /bin/bash
  lock_passwd: false
  passwd: "$y$jB5$salt$hash"
  ssh_authorized_keys:
    - "KEY"
  sudo: null
ssh_pwauth: false
runcmd:
  - [ systemctl, enable, --now, ssh ]
  - [ sh, -c, "echo 'ana ALL=(ALL) NOPASSWD:ALL' >'/etc/sudoers.d/010_ana-nopasswd'" ]
  - [ chmod, '0440', '/etc/sudoers.d/010_ana-nopasswd' ]
  - [ rfkill, unblock, wifi ]
  - [ sh, -c, "for f in /var/lib/systemd/rfkill/*:wlan; do echo 0 > \"$f\"; done" ]
`, "{ssh_authorized_keys: [KEY], run_cmd: []}", "keyboard user.name user.passwd runcmd[0] runcmd[1] runcmd[2] runcmd[3] runcmd[4]"},
	{"Imager 2", nocloud.NetworkConfig, `network:
  version: 2
  ethernets:
    eth0: {dhcp4: true, dhcp6: true, optional: true}
  wifis:
    wlan0:
      dhcp4: true
      regulatory-domain: "DE"
      access-points:
        "Bakery \"A\"":
          hidden: true
          password: "fresh bread"
        "Guests":
          auth: {key-management: none}
      optional: true
`, `cairn: {wifi_country: DE, wifi: [{name: 'Bakery "A"', passphrase: fresh bread}, {name: Guests}], network: {interfaces: {eth0: {dhcp: true}}}}`, ""},
	{"Wi-Fi leaves the cable on", nocloud.NetworkConfig, "version: 2\nwifis: {renderer: networkd, wlan0: {dhcp4: true, access-points: {a: {password: ''}}}}",
		"cairn: {wifi: [{name: a}]}", ""},
	{"also with an address", nocloud.NetworkConfig, "version: 2\nwifis: {wlp2s0: {addresses: [10.0.0.7/24], access-points: {a: {}}}}",
		"cairn: {wifi: [{name: a}], network: {interfaces: {'*': {dhcp: true}, wlan0: {addresses: [10.0.0.7/24]}}}}", ""},
	{"802.1X", nocloud.NetworkConfig, `{version: 2, wifis: {wlan0: {access-points: {a: {auth:
  {key-management: eap, method: peap, identity: till, password: secret, ca-certificate: /etc/ca.pem}}}}}}`,
		"cairn: {wifi: [{name: a, enterprise: {method: peap, identity: till, password: secret, ca_file: /etc/ca.pem}}]}", ""},
	{"udev's name", nocloud.NetworkConfig, "version: 2\nethernets: {enp1s0: {addresses: [10.0.0.7/24], gateway4: 10.0.0.1}}",
		"cairn: {network: {interfaces: {eth0: {addresses: [10.0.0.7/24], gateway: 10.0.0.1}}}}", "ethernets.enp1s0"},
	{"all cards", nocloud.NetworkConfig, "version: 2\nethernets: {all: {match: {name: 'en*'}, dhcp4: yes}}", "cairn: {network: {interfaces: {'*': {dhcp: true}}}}", ""},
	{"a VLAN on a bond", nocloud.NetworkConfig, `version: 2
ethernets: {a: {match: {macaddress: "52:54:00:00:00:01"}, set-name: lan0}, eth1: {}}
bonds: {bond0: {interfaces: [a, eth1], parameters: {mode: 802.3ad, lacp-rate: fast}}}
vlans: {shop: {id: 10, link: bond0, dhcp4: true, routes: [{to: 10.9.0.1, via: 10.0.0.1, metric: 5}]}}
`, `cairn: {network: {interfaces: {a: {mac: "52:54:00:00:00:01"}, eth1: {}, bond0: {bond: [a, eth1], bond_mode: 802.3ad},
  bond0.10: {dhcp: true, routes: [{to: 10.9.0.1/32, via: 10.0.0.1, metric: 5}]}}}}`, "bonds.bond0.parameters.lacp-rate"},
	{"a bridge and a route", nocloud.NetworkConfig, `version: 1
config:
- {type: route, destination: 10.9.0.0/16, gateway: 10.0.0.9}
- {type: physical, name: eth0, mtu: 9000}
- {type: bridge, name: br0, bridge_interfaces: [eth0], subnets: [{type: static, address: 10.0.0.7/24}]}
`, "cairn: {network: {interfaces: {eth0: {mtu: 9000}, br0: {bridge: [eth0], addresses: [10.0.0.7/24], routes: [{to: 10.9.0.0/16, via: 10.0.0.9}]}}}}", ""},
	{"disabled", nocloud.NetworkConfig, "network: {config: disabled}", "{}", ""},
	{"mixed", "any.yaml", head + "timezone: UTC\nfqdn: a.b\nntp: {servers: [a]}\nssh_import_id: [gh:ana]\ncairn: {labels: {a: b}}",
		"{hostname: a.b, ssh_authorized_keys: ['github:ana'], cairn: {time_zone: UTC, ntp_servers: [a], labels: {a: b}}}", ""},
	{"a guest gets nothing", nocloud.UserData, head + `users:
- {name: guest, sudo: "ALL=(ALL) /bin/ls", ssh_authorized_keys: [KEY], lock_passwd: false, plain_text_passwd: guest}
chpasswd: {users: [{name: guest, password: guest, type: text}]}`, "{}", "users[0] chpasswd.users[0].password"},
	{"keys that ask for nothing", nocloud.UserData, head + "mounts: []\npackages: []\npackage_update: false", "{}", ""},
	{"a locked password", nocloud.UserData, head + "users: [{name: root, passwd: HASH}]", "{}", ""},
	{"root's password wins", nocloud.UserData, head + "password: a\nchpasswd: {list: ['root:b', 'root:RANDOM']}", "cairn: {password: b}", "password chpasswd.list[1]"},
	{"commands", nocloud.UserData, head + "runcmd: [[sh, -c, \"echo 'a' > b\"], 'setupcon x; own']\nwrite_files: [{path: /etc/motd, content: a b, append: true, permissions: 0644}]",
		`{run_cmd: ["sh -c 'echo '\\''a'\\'' > b'", 'setupcon x; own'], write_files: [],
  init_cmd: ["mkdir -p /etc && printf %s 'a b' >> /etc/motd && chmod 0644 /etc/motd"]}`, "runcmd"},
	{"k3OS ignored these", nocloud.UserData, head + "password: a\nk3os: {labels: {a: b}}", "cairn: {labels: {a: b}}", "password"},
}

func TestTranslate(t *testing.T) {
	for _, tt := range translations {
		t.Run(tt.name+" "+tt.file, func(t *testing.T) {
			all := source("/seed/"+tt.file, tt.text)
			got, text, err := config.Merge(all)
			want, _, wrong := config.Merge(source("want", tt.want))
			if err := errors.Join(err, wrong); err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(want.Settings(), got.Settings()); d != "" {
				t.Errorf("settings (-want +got):\n%s", d)
			}
			if _, err := config.Parse("merged", text); err != nil {
				t.Errorf("the merged config file: %v", err)
			}
			var paths []string
			for _, w := range config.Warnings(all) {
				paths = append(paths, w.Path)
			}
			if got := strings.Join(paths, " "); got != tt.warned {
				t.Errorf("warnings are about %q; want %q\n%v", got, tt.warned, config.Warnings(all))
			}
		})
	}
}

func TestRefused(t *testing.T) {
	const user, network, eth0 = nocloud.UserData, nocloud.NetworkConfig, "version: 2\nethernets:\n  eth0:\n    dhcp4: true\n"
	for _, tt := range []struct{ file, text, want string }{
		{user, "packages: [a]", ":1: packages: Cairn installs no packages; below a first line #cloud-config"},
		{user, head + "hostnam: a", ":2: hostnam: unknown key; did you mean hostname?"},
		{user, head + "mounts:\n- [vdb, /data]", ":2: mounts: Cairn would not prepare"},
		{user, head + "ssh_keys: {rsa_private: s3cret}", ":2: ssh_keys: "},
		{user, head + "ca_certs: {remove_defaults: true}", ":2: ca_certs.remove_defaults: "},
		{user, head + "allow_public_ssh_keys: false", ":2: allow_public_ssh_keys: "},
		{user, head + "users: [{name: root, expiredate: 2020-01-01}]", ":2: users[0].expiredate: "},
		{user, head + "chpasswd: {list: s3cret}", ":2: chpasswd.list: must be NAME:PASSWORD"},
		{user, head + "chpasswd: {users: [{name: root, password: a,s3cret}]}", ":2: chpasswd.users[0]: "},
		{user, head + "write_files: [{path: /etc/../var/a, append: true}]", ":2: write_files[0]: Cairn appends only"},
		{user, head + "\ntimezone: Mars/Base", ":3: cairn.time_zone: must be the name"},
		{user, head + "cairn: {time_zone: UTC}\ntimezone: UTC", ":3: cairn.time_zone: given twice, first on line 2"},
		{nocloud.MetaData, "instance-id: a\nnetwork-interfaces: iface eth0 inet dhcp", ":2: network-interfaces: "},
		{network, "ethernets: {}", ":1: network-config needs version"},
		{network, eth0 + "    addresses: [10.0.0.7]", ":5: cairn.network.interfaces.eth0.addresses[0]: must be an address with"},
		{network, eth0 + "    routing-policy: [{from: 10.0.0.0/8, table: 5}]", ":5: ethernets.eth0.routing-policy: "},
		{network, eth0 + "    routes: [{to: default}]", ":5: ethernets.eth0.routes[0]: a route needs"},
		{network, eth0 + "    dhcp4: false", ":5: ethernets.eth0.dhcp4: given twice"},
		{network, eth0 + "  ens4: {dhcp4: true}", ":5: ethernets.ens4: Cairn keeps the kernel's names"},
		{network, "version: 2\nethernets: {eth0: {dhcp4: false}}", ":2: ethernets.eth0: no wired interface"},
		{network, "version: 2\nwifis: {wlan0: {access-points: {a: {password: s3cret}}}}", ":2: cairn.wifi[0].passphrase: "},
		{network, "version: 2\nwifis: {wlan0: {access-points: {a: {auth: {key-management: sae}}}}}", "needs a password"},
		{network, "version: 1\nconfig: [{type: physical, name: a, subnets: [{type: static, address: 10.0.0.7, netmask: 255.0.255.0}]}]", "must be a netmask"},
	} {
		_, _, err := config.Merge(source(tt.file, tt.text))
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s with %q: %v; want %q, and no secret", tt.file, tt.text, err, tt.want)
		}
	}
}

func TestAcceptedFileKeepsWorking(t *testing.T) {
	all := source("seed", head+"users: [{name: root, expiredate: 2040-01-01, ssh_authorized_keys: [KEY]}]")
	all[0].Accepted = true
	if c, _, err := config.Merge(all); err != nil || len(c.SSHAuthorizedKeys) != 1 || len(config.Warnings(all)) != 1 {
		t.Errorf("Merge = %+v, %v; want the key, and a warning", c, err)
	}
}

func TestAppliedToAnotherFile(t *testing.T) {
	p, err := config.Patch(nil, source("applied", "hostname: a")[0], source("new", head+"timezone: UTC\npackages: [a]")[0])
	c, _, wrong := config.Merge(source("applied", string(p.Text)))
	if err := errors.Join(err, wrong); err != nil || c.Hostname != "a" || c.Cairn.TimeZone != "UTC" || len(p.Warnings) != 1 {
		t.Errorf("Patch = %s, %v, %v; want both keys, and a warning", p.Text, p.Warnings, err)
	}
}

// FuzzTranslate checks that the machine's processes can read whatever is accepted.
func FuzzTranslate(f *testing.F) {
	for _, tt := range translations {
		f.Add(filled.Replace(strings.TrimPrefix(tt.text, head)))
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, name := range []string{nocloud.MetaData, nocloud.NetworkConfig, nocloud.UserData} {
			if _, merged, err := config.Merge([]config.Source{{Name: name, Data: []byte(head + text)}}); err == nil {
				if _, err := config.Parse("merged", merged); err != nil {
					t.Errorf("%s: %v in\n%s", name, err, merged)
				}
			}
		}
	})
}
