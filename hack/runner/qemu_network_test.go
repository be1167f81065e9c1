package runner

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/problem"
)

// selfSigned returns a certificate for name that is its own CA, and its key, as PEM.
func selfSigned(t *testing.T, name string) (certificate, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	must(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
}

// TestVMWiFi joins each kind of network, without a boot between them. hostapd runs on the machine's second simulated radio.
func TestVMWiFi(t *testing.T) {
	lane.Long(t, 3, lane.VM)
	built := builtImage(t)
	c, err := cache.Open("")
	must(t, err)
	archive, err := debian.Open(t.Context(), c, built.Target.Debian)
	must(t, err)
	tree, _, err := archive.Tree(t.Context(), "hostapd", "iw")
	must(t, err)
	_, url := serve(t, http.FileServer(http.Dir(tree)))
	m := newTestVM(t, built, VMOptions{Config: []byte(`cairn: {` + idleAgent + `, modules: [mac80211_hwsim]}`)})
	power(t, m)
	command(t, m, "cd /tmp; wget -q "+url+"/usr/sbin/hostapd && chmod +x hostapd && ip address add 192.168.7.1/24 dev wlan1")
	radius, radiusKey := selfSigned(t, "radius.example.com")
	till, tillKey := selfSigned(t, "till-07")
	for name, text := range map[string]string{
		"radius.pem": radius, "radius.key": radiusKey, "till.pem": till, "till.key": tillKey,
		"users": "\"machine\" TLS\n* PEAP,TTLS\n\"ana\" MSCHAPV2,TTLS-PAP \"bread\" [2]",
		"dhcp":  "interface wlan1\nstart 192.168.7.20\nend 192.168.7.20\nlease_file /tmp/leases\nopt subnet 255.255.255.0",
	} {
		does(t, m, "cat >/tmp/"+name, text)
	}
	does(t, m, "udhcpd /tmp/dhcp")
	const (
		eap   = "ieee8021x=1\neap_server=1\neap_user_file=/tmp/users\nca_cert=/tmp/till.pem\nserver_cert=/tmp/radius.pem\nprivate_key=/tmp/radius.key\n"
		login = "identity: ana, anonymous_identity: nobody, password: "
	)
	for i, tt := range []struct{ accessPoint, keys, want string }{
		{"wpa_key_mgmt=WPA-PSK\nwpa_passphrase=fresh #bread", `passphrase: "fresh #bread"`, "key_mgmt=WPA2-PSK"},
		{"wpa_key_mgmt=SAE\nieee80211w=2\nsae_pwe=1\nsae_password=fresh #bread", `passphrase: "fresh #bread"`, "key_mgmt=SAE"},
		{eap + "wpa_key_mgmt=WPA-EAP", "enterprise: {method: peap, " + login + "bread, server_name: example.com}", "EAP-PEAP"},
		{eap + "wpa_key_mgmt=WPA-EAP-SHA256\nieee80211w=2", "enterprise: {method: ttls, inner: pap, " + login + "bread, ca_file: /tmp/radius.pem}", "EAP-TTLS"},
		{eap + "wpa_key_mgmt=WPA-EAP", "enterprise: {method: tls, identity: machine, ca_file: /tmp/radius.pem, cert_file: /tmp/till.pem, key_file: /tmp/till.key}", "EAP-TLS"},
		{eap + "wpa_key_mgmt=WPA-EAP", "enterprise: {method: peap, " + login + "bread, server_name: example.org}", "wifi: the network's certificate does not fit"},
		{eap + "wpa_key_mgmt=WPA-EAP", "enterprise: {method: peap, " + login + "stale, server_name: example.com}", "wifi: the network refuses the login"},
	} {
		does(t, m, "cat >/tmp/ap", fmt.Sprintf("interface=wlan1\nssid=net%d\nhw_mode=g\nchannel=6\nwpa=2\nrsn_pairwise=CCMP\n%s", i, tt.accessPoint))
		does(t, m, "killall -q hostapd || true; while pidof hostapd; do :; done; /tmp/hostapd -B /tmp/ap")
		does(t, m, apply(fmt.Sprintf("cairn: {network: {ca_certs: [%q]}, wifi: [{name: net%d, %s}]}", radius, i, tt.keys), "--replace"))
		if tt.want[:5] == "wifi:" {
			expect(t, m, tt.want)
			continue
		}
		shows(t, m, "wpa_cli -i wlan0 status | sort | tr '\\n' ' '; wpa_cli -i wlan0 status | grep -e key_mgmt -e Method",
			fmt.Sprintf(`(?s)ip_address=192.168.7.20.* ssid=net%d .*wpa_state=COMPLETED.*%s`, i, tt.want))
	}
	does(t, m, "cd /tmp; wget -q "+url+"/usr/sbin/iw && chmod +x iw")
	shows(t, m, "/tmp/iw dev wlan0 get power_save", "Power save: off")
	does(t, m, "/tmp/iw reg set DE")
	shows(t, m, "/tmp/iw reg get", "country DE: DFS-ETSI") // the kernel accepts the rules' signature
}

// TestVMLastNetwork boots with an address of another network.
func TestVMLastNetwork(t *testing.T) {
	lane.Long(t, 5, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{Config: []byte("cairn: {" + idleAgent + "}")})
	power(t, m)
	shows(t, m, "ls /var/lib/cairn/network", "reached.yaml")
	does(t, m, `echo 'cairn: {network: {interfaces: {eth0: {addresses: [192.0.2.7/24], gateway: 192.0.2.1}}}}' >/var/lib/cairn/config.yaml; cairnctl reboot`)
	expect(t, m, `192.0.2.7/24: services started`, `THE NEW NETWORK SETTINGS REACH NOTHING`)
	showsProblem(t, m, problem.NetworkReverted)
	does(t, m, apply(`cairn: {network: {interfaces: {eth0: {addresses: [10.0.2.15/24], gateway: 10.0.2.2}}}}`, ""))
	shows(t, m, "cat /var/lib/cairn/network/reached.yaml", `gateway: 10.0.2.2$`)
	showsError(t, m, "cairnctl status"+countLines("reached nothing"), `^0\n`) // it has no server
}
