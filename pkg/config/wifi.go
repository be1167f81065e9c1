package config

import (
	"os"
	"strings"

	"go.yaml.in/yaml/v3"
)

// WiFi is a wireless network. With a passphrase the machine uses WPA3 if the access point and the radio can, and else WPA2.
type WiFi struct {
	// Name is the network's SSID.
	Name string `yaml:"name,omitempty" check:"ssid"`
	// Passphrase has 8 to 63 ASCII characters, or is WPA2's key as 64 hexadecimal digits. Without it and Enterprise the network
	// is open.
	Passphrase string `yaml:"passphrase,omitempty" check:"passphrase" secret:""`
	// Enterprise is the login at a network with IEEE 802.1X.
	Enterprise Enterprise `yaml:"enterprise,omitempty"`
}

// Enterprise is a login by EAP. The machine always checks the network's certificate, so it needs CAFile, ServerName or both.
type Enterprise struct {
	// Method is peap or ttls, which take a password, or tls, which takes a certificate.
	Method string `yaml:"method,omitempty" check:"eap"`
	// Inner is pap or mschapv2, for a network with ttls that does not use EAP inside of it.
	Inner string `yaml:"inner,omitempty" check:"inner"`
	// Identity is the user's name.
	Identity string `yaml:"identity,omitempty" check:"oneLine"`
	// AnonymousIdentity is sent in the place of Identity before the connection is encrypted.
	AnonymousIdentity string `yaml:"anonymous_identity,omitempty" check:"oneLine"`
	// Password is that of Identity.
	Password string `yaml:"password,omitempty" check:"oneLine" secret:""`
	// CAFile has the CA of the network's certificate, as PEM. Default: all that the machine trusts.
	CAFile string `yaml:"ca_file,omitempty" check:"path"`
	// ServerName is the name in the network's certificate, or the domain above it.
	ServerName string `yaml:"server_name,omitempty" check:"domain"`
	// CertFile has the machine's certificate, as PEM.
	CertFile string `yaml:"cert_file,omitempty" check:"path"`
	// KeyFile has the key of CertFile, as PEM without a password.
	KeyFile string `yaml:"key_file,omitempty" check:"path"`
}

func checkWiFiObject(r *reader, n *yaml.Node, path string) {
	if get(n, "name") == nil {
		r.problem(n, path, "needs the network's name")
	}
	if get(n, "passphrase") != nil && get(n, "enterprise") != nil {
		r.problem(n, path, "needs either passphrase or enterprise")
	}
}

func checkEnterpriseObject(r *reader, n *yaml.Node, path string) {
	e := decode[Enterprise](n)
	onlyCertificate := e.CertFile != "" && e.KeyFile != "" && e.Password == ""
	switch {
	case e.Method == "" || e.Identity == "":
		r.problem(n, path, "needs method and identity")
	case e.CAFile == "" && e.ServerName == "":
		r.problem(n, path, "needs ca_file (in a network-config: ca-certificate) or server_name; without them any access point could pose as this network")
	case e.Inner != "" && e.Method != "ttls":
		r.problem(n, path, "inner has no effect without the method ttls")
	case e.Method == "tls" && !onlyCertificate:
		r.problem(n, path, "tls needs cert_file and key_file, and no password")
	case e.Method != "tls" && (e.Password == "" || e.CertFile+e.KeyFile != ""):
		r.problem(n, path, e.Method+" needs a password, and no cert_file or key_file")
	}
}

// usesFile reports whether the login needs the file at path.
func (e Enterprise) usesFile(path string) bool {
	return path == e.CAFile || path == e.CertFile || path == e.KeyFile
}

var countryCode = compiled(`^[A-Z]{2}$`)

// country looks for the code in this machine's list of countries, if it has one.
func country(v string) string {
	list, err := os.ReadFile("/usr/share/zoneinfo/iso3166.tab")
	known := countryCode().MatchString(v) && (err != nil || strings.Contains(string(list), "\n"+v+"\t"))
	return unless(known, "must be a country's code of ISO 3166, such as DE or GB")
}
