package config

import (
	"os"
	"strings"

	"go.yaml.in/yaml/v3"
)

// WiFi is a wireless network with WPA2-Personal, or an open one.
type WiFi struct {
	Name string `yaml:"name,omitempty" check:"ssid"`
	// Passphrase has 8 to 63 characters, or is the key itself as 64 hexadecimal digits. Empty: an open network.
	Passphrase string `yaml:"passphrase,omitempty" check:"passphrase" secret:""`
}

func wholeWiFi(r *reader, n *yaml.Node, path string) {
	if get(n, "name") == nil {
		r.problem(n, path, "want the network's name")
	}
}

var countryCode = compiled(`^[A-Z]{2}$`)

// country looks for the code in this machine's list of countries, if it has one.
func country(v string) string {
	list, err := os.ReadFile("/usr/share/zoneinfo/iso3166.tab")
	known := countryCode().MatchString(v) && (err != nil || strings.Contains(string(list), "\n"+v+"\t"))
	return unless(known, "want a country's code of ISO 3166, such as DE or GB")
}
