package config

import (
	"cmp"
	"encoding/hex"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
)

// connmanDir has the files by which k3OS's owners set addresses.
const connmanDir = "/var/lib/connman"

const writeNetwork = "write it as cairn.network, see `cairnctl help network`"

// connman collects the network settings that a config file gives to connman, by connman-service.config(5) or connmanctl(1).
type connman struct {
	m     *merger
	first place // of the settings
	found Cairn
	read  int // bytes of its files
}

func newConnman(m *merger) *connman {
	return &connman{m: m, found: Cairn{Network: Network{Interfaces: map[string]Interface{}}}}
}

// adopt adds what was collected to the merged tree.
func (c *connman) adopt() {
	interfaces := c.found.Network.Interfaces
	switch {
	case c.first == place{}:
		return
	case len(interfaces) > 0 && get(c.m.root, "cairn", "network", "interfaces") != nil:
		c.m.warn(c.first, "connman's addresses are ignored, because cairn.network.interfaces is given")
		clear(interfaces)
	case len(interfaces) > 0:
		interfaces[Others] = Interface{DHCP: true} // as connman
	}
	c.m.adopt(c.first, "connman: ", Config{Cairn: c.found})
}

// file reads a provisioning file.
func (c *connman) file(at place, text string) {
	const most = 64 << 10
	if c.read += len(text); c.read > most {
		c.m.refuse(at, "connman: its files have more than 64 KiB")
		return
	}
	var section string
	settings := map[string]string{}
	for line := range strings.Lines(text + "\n[") {
		line = strings.TrimSpace(line)
		key, value, ok := strings.Cut(line, "=")
		switch {
		case strings.HasPrefix(line, "["):
			if name, ok := strings.CutPrefix(section, "service_"); ok {
				c.service(at, name, settings)
			} else if section != "global" && len(settings) > 0 {
				c.m.refuse(at, "connman: settings must be below a heading such as [service_eth0]")
			}
			section, settings = strings.Trim(line, "[]"), map[string]string{}
		case line == "" || line[0] == '#':
		case ok && settingName().MatchString(strings.TrimSpace(key)):
			settings[strings.ToLower(strings.TrimSpace(key))] = strings.TrimSpace(value)
		default:
			c.m.refuse(at, "connman: a line is neither a heading nor KEY=VALUE")
		}
	}
}

var cardName = compiled(`\beth[0-9]+\b`)

// service takes the settings of one interface or wireless network. Keys are in lower case.
func (c *connman) service(at place, section string, settings map[string]string) {
	c.first = cmp.Or(c.first, at)
	use := func(key string) string {
		defer delete(settings, key)
		return settings[key]
	}
	list := func(key string) []string {
		return strings.FieldsFunc(use(key), func(r rune) bool { return r == ',' || r == ' ' || r == ';' })
	}
	i := Interface{MAC: use("mac")}
	name := cmp.Or(use("devicename"), cardName().FindString(section), "eth0")
	if i.MAC != "" {
		name = "mac" + strings.ToLower(strings.ReplaceAll(i.MAC, ":", ""))
	}
	wireless := use("type") == "wifi"
	if wireless {
		ssid, _ := hex.DecodeString(use("ssid")) // without one the check asks for a name
		w := WiFi{Name: cmp.Or(use("name"), string(ssid)), Passphrase: use("passphrase")}
		if method := strings.ToLower(use("eap")); method != "" {
			w.Enterprise = Enterprise{
				Method: method, Identity: use("identity"), AnonymousIdentity: use("anonymousidentity"), Password: w.Passphrase,
				CAFile: use("cacertfile"), ServerName: cmp.Or(use("domainmatch"), use("domainsuffixmatch")),
				CertFile: use("clientcertfile"), KeyFile: use("privatekeyfile"),
			}
			w.Passphrase = ""
			if inner := strings.ToLower(use("phase2")); method == "ttls" && !strings.HasPrefix(inner, "eap-") { // on EAP the two sides agree
				w.Enterprise.Inner = inner
			}
		}
		c.found.WiFi = append(c.found.WiFi, w)
		name, i.MAC = "wlan0", ""
		delete(settings, "hidden") // Cairn finds all of these
		delete(settings, "security")
	}
	switch v4 := use("ipv4"); strings.ToLower(v4) {
	case "", "dhcp":
		i.DHCP = true
	case "off":
	default:
		i.Gateway = i.addConnman(v4)
	}
	switch v6 := use("ipv6"); strings.ToLower(v6) {
	case "", "auto":
	case "off":
		i.NoIPv6 = true
	default:
		if gateway := i.addConnman(v6); gateway != "" {
			i.Routes = []Route{{To: "::/0", Via: gateway}}
		}
	}
	c.found.Network.Nameservers = union(c.found.Network.Nameservers, list("nameservers"))
	c.found.Network.Search = union(c.found.Network.Search, slices.Concat(list("searchdomains"), list("domain")))
	c.found.NTPServers = union(c.found.NTPServers, list("timeservers"))
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		c.m.complain(at, "connman: ignored: "+keyText(key))
	}
	if !i.addressed() {
		c.m.warn(at, "connman: "+name+" has no address, so it uses DHCP; to leave it unused, "+writeNetwork)
		return
	}
	if wireless && len(i.Addresses) == 0 && !i.NoIPv6 {
		return // DHCP is the default
	}
	if wireless {
		c.m.warn(at, "connman: the addresses of this wireless network will hold for all of them")
	}
	if before, twice := c.found.Network.Interfaces[name]; twice && !slices.Equal(before.Addresses, i.Addresses) {
		c.m.refuse(at, "connman: two services have addresses for "+name+"; "+writeNetwork)
	}
	c.found.Network.Interfaces[name] = i
}

// addConnman adds the address of ADDRESS/NETMASK/GATEWAY, where the netmask may be a length, and returns the gateway.
func (i *Interface) addConnman(v string) (gateway string) {
	address, rest, _ := strings.Cut(v, "/")
	mask, gateway, _ := strings.Cut(rest, "/")
	if ones, bits := net.IPMask(net.ParseIP(mask).To4()).Size(); bits > 0 {
		mask = strconv.Itoa(ones)
	}
	i.Addresses = append(i.Addresses, address+"/"+mask)
	return gateway
}

func union(have, more []string) []string {
	for _, v := range more {
		if !slices.Contains(have, v) {
			have = append(have, v)
		}
	}
	return have
}

var (
	connmanctl    = compiled(`(/usr)?(/s?bin/)?\b(connmanctl|(rc-)?service +connman)\b|/etc/init\.d/connman\b`)
	connmanConfig = compiled(`\bconnmanctl +config +("[^"]*"|\$\([^)]*\)|\S+) +([^;&|>#\n]*)`)
	connmanLoop   = compiled(`\b(while|until)\b[^;\n]*\bconnmanctl\b|\bconnmanctl +connect\b`)
	shellComment  = compiled(`(?m)(^|\s)#.*$`)
	settingName   = compiled(`^[A-Za-z0-9.]+$`)
	wiredService  = compiled(`^"?ethernet_(..)(..)(..)(..)(..)(..)_cable"?$`)
)

// script takes the settings of "connmanctl config" in a shell script. It returns the script with true(1) in the place of
// connmanctl, so that the rest still runs.
func (c *connman) script(at place, text string) string {
	if !connmanctl().MatchString(text) {
		return text
	}
	joined := strings.ReplaceAll(shellComment().ReplaceAllString(text, ""), "\\\n", " ")
	services := map[string]map[string]string{}
	understood := !connmanLoop().MatchString(joined)
	for _, m := range connmanConfig().FindAllStringSubmatch(joined, -1) {
		understood = understood && !strings.ContainsAny(m[2], "$`") && !strings.Contains(m[1], "wifi")
		if services[m[1]] == nil {
			services[m[1]] = map[string]string{}
		}
		connmanOptions(services[m[1]], m[2])
	}
	if !understood {
		c.m.refuse(at, "Cairn has no connman, and cannot tell what this tells connmanctl; "+writeNetwork)
		return text
	}
	message, card := "Cairn has no connman, so this does nothing to it", "eth0"
	if named := slices.Compact(cardName().FindAllString(text, -1)); len(named) == 1 { // scripts look the service up by it
		card = named[0]
	}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if m := wiredService().FindStringSubmatch(name); m != nil {
			services[name]["mac"] = strings.Join(m[1:], ":")
			message = "Cairn has no connman; connmanctl's settings become cairn.network"
		} else {
			message = "connmanctl's settings are taken for " + card + "; if another interface is meant, " + writeNetwork
		}
		c.service(at, card, services[name])
	}
	c.m.warn(at, message)
	return connmanctl().ReplaceAllString(text, "true")
}

// connmanOptions turns the options of "connmanctl config" into the settings of a file.
func connmanOptions(settings map[string]string, options string) {
	keys := map[string]string{"ipv4": "ipv4", "ipv6": "ipv6", "nameservers": "nameservers", "timeservers": "timeservers", "domains": "searchdomains"}
	key := ""
	for word := range strings.FieldsSeq(strings.NewReplacer(`"`, "", `'`, "").Replace(options)) {
		switch {
		case strings.HasPrefix(word, "--") || keys[word] != "":
			key = cmp.Or(keys[undashed(word)], word)
			settings[key] = ""
		case word == "manual":
		case strings.HasPrefix(key, "ipv"):
			settings[key] = strings.TrimPrefix(settings[key]+"/"+word, "/")
		default:
			settings[key] += " " + word
		}
	}
}
