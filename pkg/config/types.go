// Package config reads the cloud-config: the YAML documents that say what a machine shall be. It checks them and merges
// them into one.
//
// The config file is that of k3OS with "cairn:" in the place of "k3os:"; both names are accepted. Reading is strict. An
// unknown key, a wrong type, a duplicate, a second document or a bad value is a Problem with file, line and path. All
// problems are reported at once, and a config file with problems yields no Config at all. What k3OS ignored is only a
// warning in a config file with "k3os:". See DESIGN.md.
package config

// Config is a whole config file. These tags describe its fields: "check" and "keys" name the check for values and for a
// map's keys (checks.go). "secret" keeps the value out of messages. "k3os" accepts k3OS's other spellings of the key.
// "whole" makes Merge replace the value of a map entry instead of merging it.
//
// The fields' comments are written for owners: reference_test.go makes the manual's page of keys and the JSON Schema from them.
type Config struct {
	// Hostname is the name of the machine and of its Kubernetes node; capitals become small letters. Default: a name such as
	// cairn-3fa91c, which stays. Example: till-07
	Hostname string `yaml:"hostname,omitempty" k3os:"" check:"hostname"`
	// SSHAuthorizedKeys say who may log in as root: the line of a .pub file each, or github:NAME, gitlab:NAME or an https
	// URL. The machine keeps fetched keys, and fetches them again every 6 hours. For options, see `cairnctl help config`. Default: no ssh.
	// Example: [ssh-ed25519 AAAA... ana@laptop, github:ana]
	SSHAuthorizedKeys []string `yaml:"ssh_authorized_keys,omitempty" k3os:"" check:"sshKey" secret:""`
	// WriteFiles are written at every boot, before the network starts. A file on the data partition is written only if it is
	// missing or its entry has changed.
	// Example:
	//	- path: /var/lib/app/store-id
	//	  content: MDQyMQo=
	//	  encoding: b64
	//	  owner: root:root
	//	  permissions: "0600"
	WriteFiles []File `yaml:"write_files,omitempty" k3os:""`
	// InitCmd are commands for the shell, which run in order at every boot, before the network starts. One that fails ends the
	// list. Example: [mkdir -p /var/lib/app]
	InitCmd []string `yaml:"init_cmd,omitempty" k3os:"" check:"command" secret:""`
	// BootCmd run like InitCmd, after those. Both lists together may take ten minutes. Example: [touch /run/app-ready]
	BootCmd []string `yaml:"boot_cmd,omitempty" k3os:"" check:"command" secret:""`
	// RunCmd run like InitCmd, once the network is up. They may take ten minutes. Example: [echo booted >> /var/log/boots]
	RunCmd []string `yaml:"run_cmd,omitempty" k3os:"" check:"command" secret:""`
	// Cairn holds what k3OS has below "k3os:".
	Cairn Cairn `yaml:"cairn,omitempty"`
}

// File is one entry of write_files.
type File struct {
	// Path is absolute, and required.
	Path string `yaml:"path,omitempty" k3os:"" check:"path"`
	// Content is what the file holds.
	Content string `yaml:"content,omitempty" k3os:"" secret:""`
	// Encoding is that of Content: b64, gz or gz+b64. Default: plain text.
	Encoding string `yaml:"encoding,omitempty" k3os:"" check:"encoding"`
	// Owner is user or user:group, by name or number. Default: root:root.
	Owner string `yaml:"owner,omitempty" k3os:"" check:"owner"`
	// Permissions are octal digits, best in quotes. Default: 0644.
	Permissions string `yaml:"permissions,omitempty" k3os:"" check:"permissions"`
}

// Cairn is the part that k3OS has below "k3os:".
type Cairn struct {
	// Role is server, agent or witness. Default: server without ServerURL, agent with it. Example: server
	Role string `yaml:"role,omitempty" check:"role"`
	// ServerURL names a server of the cluster to join, and needs Token. Default: this server begins a new cluster.
	// Example: https://10.0.0.2:6443
	ServerURL string `yaml:"server_url,omitempty" k3os:"" check:"serverURL"`
	// Token admits the machine to the cluster; `cairnctl token create` prints one. The first server may get a secret of 16
	// characters or more, which then admits servers and agents. Example: TOKEN
	Token string `yaml:"token,omitempty" k3os:"" check:"token" secret:""`
	// AgentToken is a secret of 16 characters or more that admits only agents. The first server's counts.
	// Example: mQ9sLtB4vNc81kR7pXw2
	AgentToken string `yaml:"agent_token,omitempty" check:"token" secret:""`
	// Password lets root log in on the screen and the serial port, never by ssh. It is plain text, or a hash by `openssl passwd
	// -6`. Example: correct horse battery
	Password string `yaml:"password,omitempty" k3os:"" check:"password" secret:""`
	// DataSources are places with one more config file. With cdrom the machine reads the file user-data of a CD, and keeps it.
	// Example: [cdrom]
	DataSources []string `yaml:"data_sources,omitempty" k3os:"" check:"dataSource"`
	// Cluster is the machine in its cluster; see `cairnctl help cluster`.
	Cluster Cluster `yaml:"cluster,omitempty"`
	// Labels are those of the Kubernetes node. What you remove here is removed there. Example: {store: "0421"}
	Labels map[string]string `yaml:"labels,omitempty" k3os:"" keys:"labelKey" check:"labelValue"`
	// Taints are those of the Kubernetes node: key=value:Effect or key:Effect. Example: ["role=till:NoSchedule"]
	Taints []string `yaml:"taints,omitempty" k3os:"" check:"taint"`
	// Sysctls are kernel parameters. They win over Cairn's own. Example: {net.core.somaxconn: "1024"}
	Sysctls map[string]string `yaml:"sysctls,omitempty" k3os:"" keys:"sysctl" check:"oneLine"`
	// Modules are kernel modules to load, with their parameters. Example: [loop max_loop=16]
	Modules []string `yaml:"modules,omitempty" k3os:"" check:"module"`
	// KernelArgs are added to the kernel's command line, 400 characters in all; see `cairnctl help devices`.
	// Example: [usbcore.autosuspend=-1]
	KernelArgs []string `yaml:"kernel_args,omitempty" check:"kernelArg"`
	// SerialConsole moves the console to another serial port, or switches it off there; see `cairnctl help devices`. Default: ttyS0
	// (COM1) on a PC, the firmware's port on ARM. Example: ttyS1,115200
	SerialConsole SerialConsole `yaml:"serial_console,omitempty" check:"serialPort"`
	// DNSNameservers are used if neither network.nameservers nor DHCP names any. Example: [9.9.9.9]
	DNSNameservers []string `yaml:"dns_nameservers,omitempty" k3os:"" check:"address"`
	// NTPServers are time servers; the first four are used. Default: those of DHCP, else pool.ntp.org. Example: [10.0.0.2]
	NTPServers []string `yaml:"ntp_servers,omitempty" k3os:"" check:"host"`
	// TimeZone is that of upgrade windows, the backup schedule and /etc/localtime, which pods may mount. Logs stay in UTC.
	// Example: Europe/Berlin
	TimeZone string `yaml:"time_zone,omitempty" check:"timeZone"`
	// Environment is that of all processes of the system and of login shells.
	// Example: {HTTPS_PROXY: "http://10.0.0.9:3128", NO_PROXY: 10.0.0.0/8}
	Environment map[string]string `yaml:"environment,omitempty" k3os:"" keys:"variable" check:"oneLine" secret:""`
	// Network is the machine's network; see `cairnctl help network`.
	Network Network `yaml:"network,omitempty"`
	// WiFi are the wireless networks to join, the preferred one first; see `cairnctl help wifi`.
	// Example:
	//	- {name: Bakery, passphrase: fresh bread daily}
	//	- name: Staff
	//	  enterprise:
	//	    method: ttls
	//	    inner: pap
	//	    identity: till-07
	//	    anonymous_identity: anonymous
	//	    password: mQ9sLtB4
	//	    server_name: radius.example.com
	//	- name: Tills
	//	  enterprise:
	//	    method: tls
	//	    identity: till-07
	//	    ca_file: /var/lib/wifi/ca.pem
	//	    cert_file: /var/lib/wifi/cert.pem
	//	    key_file: /var/lib/wifi/key.pem
	WiFi []WiFi `yaml:"wifi,omitempty" k3os:""`
	// WiFiCountry is a code of ISO 3166-1. Default: only the channels that all countries allow. Example: DE
	WiFiCountry string `yaml:"wifi_country,omitempty" check:"country"`
	// ZRAM is how much Cairn's processes may swap to compressed memory: 0% to 200% of the memory. Default: 50% with up to 4 GiB,
	// else 0%. Example: 100%
	ZRAM string `yaml:"zram,omitempty" check:"zram"`
	// Encryption encrypts the data partition. It must be in the seed at the first boot; see `cairnctl help encryption`.
	Encryption Encryption `yaml:"encryption,omitempty"`
	// Datastore is a database of your own in the place of the store; see `cairnctl help datastore`.
	Datastore Datastore `yaml:"datastore,omitempty"`
	// Backup sends encrypted backups to a bucket or a folder; see `cairnctl help backup-schedule`.
	Backup Backup `yaml:"backup,omitempty"`
	// Upgrade says where releases come from, and when; see `cairnctl help upgrade`.
	Upgrade Upgrade `yaml:"upgrade,omitempty" whole:""`
	// Health says what a new release must achieve, or else the machine rolls back.
	Health Health `yaml:"health,omitempty"`
	// Registries are mirrors of and logins at the registries of container images; see `cairnctl help registries`.
	Registries Registries `yaml:"registries,omitempty"`
	// ShareImages lets the nodes of one network that have it take the layers of container images from each other. Example: true
	ShareImages bool `yaml:"share_images,omitempty"`
	// Netboot lets this node start new machines; see `cairnctl help netboot`.
	Netboot Netboot `yaml:"netboot,omitempty"`
	// Hub makes this server the hub, to which the sites of a fleet connect.
	Hub Hub `yaml:"hub,omitempty"`
	// Fleet makes this cluster a site of a hub. Its servers link to the hub; on other machines the keys do no harm.
	Fleet Fleet `yaml:"fleet,omitempty"`
	// Install makes a USB drive or CD install Cairn, instead of running as a node; see `cairnctl help install`.
	Install Install `yaml:"install,omitempty"`
}

// DataCD is the data source that is a CD with the file user-data.
const DataCD = "cdrom"

// Install says where and how a USB drive installs Cairn. Without Device and Silent it does not.
type Install struct {
	// Device is a whole disk, or ask. Default: the machine's only other disk. Example: /dev/sda
	Device string `yaml:"device,omitempty" k3os:"" check:"device"`
	// Silent asks no questions on the console. It takes only a disk that is blank or holds Cairn or k3OS. Example: true
	Silent bool `yaml:"silent,omitempty" k3os:""`
	// Erase erases the disk whatever it holds: another system, or Cairn or k3OS with its data. Example: true
	Erase bool `yaml:"erase,omitempty"`
	// ConfigURL is the https URL where the installed machine's config file comes from. Default: it gets the USB drive's.
	// Example: https://example.com/till-07.yaml
	ConfigURL string `yaml:"config_url,omitempty" k3os:"" check:"webURL" secret:""`
	// PowerOff switches the machine off after a silent installation, instead of restarting it. Example: true
	PowerOff bool `yaml:"power_off,omitempty" k3os:""`
	// Cluster are servers of a cluster that approves the machine, and then says how to install it. A node that starts the machine from
	// the network gives it this key. Example: [https://10.0.0.2:6443]
	Cluster []string `yaml:"cluster,omitempty" check:"serverURL"`
	// ClusterCA is the hash of that cluster's CA: what stands between K10 and :: in its tokens.
	// Example: 5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b
	ClusterCA string `yaml:"cluster_ca,omitempty" check:"sha256"`
}

// Ask is the Device of an installation that lets a person choose the disk.
const Ask = "ask"

// Wanted reports whether the machine shall install.
func (i Install) Wanted() bool { return i.Device != "" || i.Silent || len(i.Cluster) > 0 }

// Network is the machine's network. Without Interfaces it uses DHCP on every wired interface.
type Network struct {
	// Interfaces are listed by the kernel's name, or by any name if the entry has a mac or a driver. NAME.ID is a VLAN on NAME,
	// and "*" stands for all other wired interfaces. Default: DHCP on every wired interface.
	// Example:
	//	eth0:
	//	  addresses: [10.0.0.7/24]
	//	  gateway: 10.0.0.1
	//	  mtu: 1500
	//	  routes: [{to: 10.20.0.0/16, via: 10.0.0.254, metric: 50}]
	//	uplink: {mac: "52:54:00:12:34:56", dhcp: true, no_ipv6: true}
	//	uplink.10: {dhcp: true}
	//	usb: {driver: r8152}
	//	bond0: {bond: [eth2, usb], bond_mode: 802.3ad}
	//	br0: {bridge: [bond0, eth3], dhcp: true}
	//	"*": {dhcp: true}
	Interfaces map[string]Interface `yaml:"interfaces,omitempty" keys:"interface" whole:""`
	// Nameservers replace those of DHCP and of IPv6 routers. Example: [10.0.0.2]
	Nameservers []string `yaml:"nameservers,omitempty" check:"address"`
	// Search are the domains that are tried for short names. Example: [shop.example.com]
	Search []string `yaml:"search,omitempty" check:"domain"`
	// Firewall says what devices outside of the cluster may reach.
	Firewall Firewall `yaml:"firewall,omitempty"`
	// CACerts are certificates, as PEM, that the machine trusts beside the public ones: for registries, upgrades, proxies and
	// Wi-Fi.
	// Example:
	//	- |
	//	  -----BEGIN CERTIFICATE-----
	//	  MIHhMIGUoAMCAQICAQEwBQYDK2VwMA8xDTALBgNVBAMMBFNob3AwIBcNMjYxMjI2
	//	  MDIwNjU5WhgPMjA1MTA4MTcwMjA2NTlaMA8xDTALBgNVBAMMBFNob3AwKjAFBgMr
	//	  ZXADIQC5qrzg9VxOMSaiqVLbh7ZbVaQRdFY0GMkay86yB33hWqMTMBEwDwYDVR0T
	//	  AQH/BAUwAwEB/zAFBgMrZXADQQDtkYOu6SGw0CgTT/dX0nmgnACsPmvlmxRPotH3
	//	  1PMsZUtr78mYAB8ydoKVb1Is/2/HBMKfIyKadVvG0zss1LIM
	//	  -----END CERTIFICATE-----
	CACerts []string `yaml:"ca_certs,omitempty" check:"caCert" secret:""`
}

// TrustBundle is the file with all CAs that the machine trusts.
const TrustBundle = "/etc/ssl/certs/ca-certificates.crt"

// LocalCACerts is the folder from which k3OS's update-ca-certificates took *.crt. Cairn trusts those, too.
const LocalCACerts = "/usr/local/share/ca-certificates/"

// Firewall says what devices outside of the cluster may reach, beside what the machine and its pods publish.
type Firewall struct {
	// Disabled lets other devices reach everything, also pods and ClusterIPs. Example: true
	Disabled bool `yaml:"disabled,omitempty"`
	// Open are further ports, or ranges of them. Example: [tcp/9100, udp/5000-5100]
	Open []string `yaml:"open,omitempty" check:"openPort"`
}

// Interface has an address from DHCP, addresses of its own, or both. One that only carries VLANs or is a member of a bond
// or bridge needs neither.
type Interface struct {
	// MAC selects the interface by its permanent hardware address.
	MAC string `yaml:"mac,omitempty" check:"mac"`
	// Driver selects the interface by the name of its driver.
	Driver string `yaml:"driver,omitempty" check:"driver"`
	// Bond makes a bond of these interfaces.
	Bond []string `yaml:"bond,omitempty" check:"member"`
	// Bridge makes a bridge of these interfaces.
	Bridge []string `yaml:"bridge,omitempty" check:"member"`
	// BondMode is active-backup, 802.3ad, or balance-rr, -xor, -tlb or -alb. Default: active-backup.
	BondMode string `yaml:"bond_mode,omitempty" check:"bondMode"`
	// DHCP asks for an address and name servers, by IPv4 and IPv6.
	DHCP bool `yaml:"dhcp,omitempty"`
	// NoIPv6 switches IPv6 off, which otherwise configures itself.
	NoIPv6 bool `yaml:"no_ipv6,omitempty"`
	// Addresses are fixed ones, each with its prefix length.
	Addresses []string `yaml:"addresses,omitempty" check:"prefix"`
	// Gateway is the next hop of the default route. It may lie outside of the networks of Addresses.
	Gateway string `yaml:"gateway,omitempty" check:"address"`
	// MTU is the largest packet, in bytes. Default: the interface's own.
	MTU int `yaml:"mtu,omitempty" check:"mtu"`
	// Routes are routes beside the default one.
	Routes []Route `yaml:"routes,omitempty"`
}

// Route is a route beside the default one.
type Route struct {
	// To is the network that is reached.
	To string `yaml:"to,omitempty" check:"network"`
	// Via is the next hop.
	Via string `yaml:"via,omitempty" check:"address"`
	// Metric decides between routes to one network: the lowest wins.
	Metric int `yaml:"metric,omitempty" check:"metric"`
}
