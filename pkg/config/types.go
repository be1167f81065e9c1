// Package config reads the cloud-config: the YAML documents that say what a machine shall be. It checks them and merges
// them into one.
//
// The document is that of k3OS with "cairn:" in the place of "k3os:"; both names are accepted. Reading is strict. An
// unknown key, a wrong type, a duplicate, a second document or a bad value is a Problem with file, line and path. All
// problems are reported at once, and a document with problems yields no Config at all. What k3OS ignored is only a
// warning in a document with "k3os:". See DESIGN.md.
package config

// Config is a whole document. These tags describe its fields: "check" and "keys" name the check for values and for a
// map's keys (checks.go). "secret" keeps the value out of messages. "k3os" accepts k3OS's other spellings of the key.
// "whole" makes Merge replace the value of a map entry instead of merging it.
type Config struct {
	// Hostname is also the name of the Kubernetes node. Empty: the machine chooses a name.
	Hostname string `yaml:"hostname,omitempty" k3os:"" check:"hostname"`
	// SSHAuthorizedKeys are lines of authorized_keys(5) for root, or links to such lines; see KeyURL. They are secret
	// because some people paste their private key.
	SSHAuthorizedKeys []string `yaml:"ssh_authorized_keys,omitempty" k3os:"" check:"sshKey" secret:""`
	// WriteFiles are the files to write at every boot, in order.
	WriteFiles []File `yaml:"write_files,omitempty" k3os:""`
	// InitCmd and then BootCmd are commands for sh -c, which run in order before the network starts.
	InitCmd []string `yaml:"init_cmd,omitempty" k3os:"" check:"command" secret:""`
	BootCmd []string `yaml:"boot_cmd,omitempty" k3os:"" check:"command" secret:""`
	// RunCmd are commands for sh -c, which run in order once the network is up.
	RunCmd []string `yaml:"run_cmd,omitempty" k3os:"" check:"command" secret:""`
	Cairn  Cairn    `yaml:"cairn,omitempty"`
}

// File is one entry of write_files.
type File struct {
	Path    string `yaml:"path,omitempty" k3os:"" check:"path"`
	Content string `yaml:"content,omitempty" k3os:"" secret:""`
	// Encoding of Content: "", b64, base64, gz, gzip, or the two joined as gz+b64; see Data.
	Encoding string `yaml:"encoding,omitempty" k3os:"" check:"encoding"`
	// Owner is user or user:group, by name or number. Empty: root:root.
	Owner string `yaml:"owner,omitempty" k3os:"" check:"owner"`
	// Permissions are octal digits. Empty: 0644.
	Permissions string `yaml:"permissions,omitempty" k3os:"" check:"permissions"`
}

// Cairn is the part that k3OS has below "k3os:".
type Cairn struct {
	// Role is server, agent or witness. Empty: see EffectiveRole.
	Role string `yaml:"role,omitempty" check:"role"`
	// ServerURL is https://HOST:6443 of a server whose cluster to join. Empty: this server begins a cluster.
	ServerURL string `yaml:"server_url,omitempty" k3os:"" check:"serverURL"`
	// Token admits the machine to the cluster: K10<SHA-256 of the authority>::ID:SECRET, or a plain secret. With a
	// plain secret the machine cannot check that it joins the right cluster.
	Token string `yaml:"token,omitempty" k3os:"" check:"token" secret:""`
	// AgentToken is a secret by which agents join, and nobody else. The first server's counts.
	AgentToken string `yaml:"agent_token,omitempty" check:"token" secret:""`
	// Password opens a login on the console, never by ssh. It is text, or a hash of crypt(5) that begins with $.
	Password string `yaml:"password,omitempty" k3os:"" check:"password" secret:""`
	// DataSources are places with one more document. Only DataCD is read.
	DataSources []string          `yaml:"data_sources,omitempty" k3os:"" check:"dataSource"`
	Cluster     Cluster           `yaml:"cluster,omitempty"`
	Labels      map[string]string `yaml:"labels,omitempty" k3os:"" keys:"labelKey" check:"labelValue"`
	// Taints are key=value:Effect or key:Effect.
	Taints  []string          `yaml:"taints,omitempty" k3os:"" check:"taint"`
	Sysctls map[string]string `yaml:"sysctls,omitempty" k3os:"" keys:"sysctl" check:"oneLine"`
	// Modules are kernel modules, with parameters if needed: "loop max_loop=16".
	Modules []string `yaml:"modules,omitempty" k3os:"" check:"module"`
	// KernelArgs are added to the kernel command line of every release: "usbcore.autosuspend=-1".
	KernelArgs []string `yaml:"kernel_args,omitempty" check:"kernelArg"`
	// DNSNameservers are used if neither Network nor DHCP names any.
	DNSNameservers []string `yaml:"dns_nameservers,omitempty" k3os:"" check:"address"`
	NTPServers     []string `yaml:"ntp_servers,omitempty" k3os:"" check:"host"`
	// TimeZone is a name such as Europe/Berlin, for log times and programs that show the time. Empty: UTC.
	TimeZone    string            `yaml:"time_zone,omitempty" check:"timeZone"`
	Environment map[string]string `yaml:"environment,omitempty" k3os:"" keys:"variable" check:"oneLine" secret:""`
	Network     Network           `yaml:"network,omitempty"`
	// WiFi are the wireless networks that the machine joins, the preferred one first.
	WiFi []WiFi `yaml:"wifi,omitempty" k3os:""`
	// WiFiCountry is a code of ISO 3166-1 such as DE. Empty: only the channels that all countries allow.
	WiFiCountry string `yaml:"wifi_country,omitempty" check:"country"`
	// ZRAM is how much may be swapped to compressed memory, as a share of the memory: 50%. Empty: 50% up to 4 GiB, else 0%.
	ZRAM string `yaml:"zram,omitempty" check:"zram"`
	// Datastore replaces the machine's own store if it has an endpoint.
	Datastore Datastore `yaml:"datastore,omitempty"`
	Upgrade   Upgrade   `yaml:"upgrade,omitempty" whole:""`
	Health    Health    `yaml:"health,omitempty"`
	// Registries are mirrors of and credentials for the registries of container images.
	Registries Registries `yaml:"registries,omitempty"`
	// Install makes a stick install Cairn on another disk, instead of running as a node.
	Install Install `yaml:"install,omitempty"`
}

// DataCD is the data source that is a CD with the file user-data.
const DataCD = "cdrom"

// Install says where and how a stick installs Cairn. Without Device and Silent it does not.
type Install struct {
	// Device is a whole disk such as /dev/sda, or "ask". Empty: the machine's only other disk.
	Device string `yaml:"device,omitempty" k3os:"" check:"device"`
	// Silent asks no questions on the console.
	Silent bool `yaml:"silent,omitempty" k3os:""`
	// Erase also erases a disk that holds Cairn or k3OS.
	Erase bool `yaml:"erase,omitempty"`
	// ConfigURL is where the installed machine's document comes from. Empty: it gets the stick's.
	ConfigURL string `yaml:"config_url,omitempty" k3os:"" check:"webURL" secret:""`
	// PowerOff switches the machine off afterwards, instead of restarting it.
	PowerOff bool `yaml:"power_off,omitempty" k3os:""`
}

// Ask is the Device of an installation that lets a person choose the disk.
const Ask = "ask"

// Wanted reports whether the machine shall install.
func (i Install) Wanted() bool { return i.Device != "" || i.Silent }

// Network is the machine's network. Without Interfaces it uses DHCP on every wired interface.
type Network struct {
	// Interfaces are listed by kernel name, or by any name if the entry has a mac or a driver. NAME.ID is a VLAN on NAME,
	// and Others stands for all other wired interfaces.
	Interfaces map[string]Interface `yaml:"interfaces,omitempty" keys:"interface" whole:""`
	// Nameservers replace those of DHCP.
	Nameservers []string `yaml:"nameservers,omitempty" check:"address"`
	Search      []string `yaml:"search,omitempty" check:"domain"`
	Firewall    Firewall `yaml:"firewall,omitempty"`
}

// Firewall says what devices outside of the cluster may reach, beside what the machine and its pods publish.
type Firewall struct {
	// Disabled lets them reach everything, also pods and ClusterIPs.
	Disabled bool `yaml:"disabled,omitempty"`
	// Open are further ports: tcp/9100, udp/5000-5100.
	Open []string `yaml:"open,omitempty" check:"openPort"`
}

// Interface has an address from DHCP, addresses of its own, or both. One that only carries VLANs or is a member of a bond
// or bridge needs neither.
type Interface struct {
	// MAC selects the interface by its permanent hardware address instead of by name.
	MAC string `yaml:"mac,omitempty" check:"mac"`
	// Driver selects the interface by the name of its driver, such as r8169.
	Driver string `yaml:"driver,omitempty" check:"driver"`
	// Bond and Bridge make the interface out of these members.
	Bond   []string `yaml:"bond,omitempty" check:"member"`
	Bridge []string `yaml:"bridge,omitempty" check:"member"`
	// BondMode is a mode of the kernel's bonding driver. Empty: active-backup.
	BondMode string `yaml:"bond_mode,omitempty" check:"bondMode"`
	DHCP     bool   `yaml:"dhcp,omitempty"`
	// NoIPv6 switches IPv6 off, which otherwise configures itself.
	NoIPv6 bool `yaml:"no_ipv6,omitempty"`
	// Addresses with prefix length: 192.0.2.7/24.
	Addresses []string `yaml:"addresses,omitempty" check:"prefix"`
	// Gateway is the next hop of the default route. It may lie outside of the networks of Addresses.
	Gateway string `yaml:"gateway,omitempty" check:"address"`
	// MTU in bytes; 0: unchanged.
	MTU    int     `yaml:"mtu,omitempty" check:"mtu"`
	Routes []Route `yaml:"routes,omitempty"`
}

// Route is a route beside the default one.
type Route struct {
	To  string `yaml:"to,omitempty" check:"network"`
	Via string `yaml:"via,omitempty" check:"address"`
	// Metric: among routes to the same network the lowest wins.
	Metric int `yaml:"metric,omitempty" check:"metric"`
}
