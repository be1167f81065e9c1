package network

import (
	"crypto/pbkdf2"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
)

// Radio is the interface that joins the networks of cairn.wifi.
const Radio = "wlan0"

// SupplicantConfig returns a wpa_supplicant.conf(5) for networks, of which it prefers earlier ones. Names and keys are
// written in hexadecimal, so that no character needs quoting.
func SupplicantConfig(networks []config.WiFi, country string) (string, error) {
	var b strings.Builder
	b.WriteString("ctrl_interface=/run/wpa_supplicant\np2p_disabled=1\npmf=1\n")
	if country != "" {
		fmt.Fprintf(&b, "country=%s\n", country)
	}
	for i, n := range networks {
		security := "psk=" + n.Passphrase
		if n.Passphrase == "" {
			security = "key_mgmt=NONE"
		} else if len(n.Passphrase) < 64 {
			key, err := pbkdf2.Key(sha1.New, n.Passphrase, []byte(n.Name), 4096, 32) // IEEE 802.11-2020, J.4
			if err != nil {
				return "", err
			}
			security = "psk=" + hex.EncodeToString(key)
		}
		// scan_ssid also finds a network that hides its name.
		fmt.Fprintf(&b, "network={\nssid=%x\nscan_ssid=1\npriority=%d\n%s\n}\n", n.Name, len(networks)-i, security)
	}
	return b.String(), nil
}

// SupplicantEvent turns a line of wpa_supplicant's output into one for a person. It returns "" for most lines.
func SupplicantEvent(line string) string {
	switch {
	case strings.Contains(line, "CTRL-EVENT-CONNECTED"):
		return "connected"
	case strings.Contains(line, "reason=WRONG_KEY"):
		return "the access point refuses the passphrase: correct cairn.wifi"
	case strings.Contains(line, "reason=CONN_FAILED"):
		return "the access point refuses this machine, or its signal is too weak"
	}
	return ""
}
