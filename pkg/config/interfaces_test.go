package config

import (
	"strings"
	"testing"
)

func TestUdevNamesGetAWarning(t *testing.T) {
	for text, want := range map[string]string{
		"network: {interfaces: {enp3s0: {dhcp: true}}}":                                       "interfaces.enp3s0: no card will be named enp3s0:",
		"network: {interfaces: {eno1.10: {dhcp: true}}}":                                      "no card will be named eno1:",
		"network: {interfaces: {bond0: {bond: [eth0, enx525400123456], dhcp: true}}}":         "interfaces.bond0: no card will be named enx525400123456:",
		"cluster: {node_interface: wlp2s0}":                                                   "node_interface: no card will be named wlp2s0:",
		"network: {interfaces: {ens3: {driver: e1000}, ens3.10: {dhcp: true}}}":               "",
		"network: {interfaces: {eth0: {dhcp: true}, wwan0: {dhcp: true}, end: {dhcp: true}}}": "",
	} {
		all := []Source{{Name: "f", Data: []byte("cairn: {" + text + "}")}}
		if _, _, err := Merge(all); err != nil {
			t.Errorf("%s: %v", text, err)
		}
		if got := Warnings(all); (len(got) == 0) != (want == "") || !strings.Contains(got.Error(), want) {
			t.Errorf("%s: warnings: %v; want %q", text, got, want)
		}
	}
}
