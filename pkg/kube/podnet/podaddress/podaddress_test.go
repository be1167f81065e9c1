package podaddress

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReserveAndClaim(t *testing.T) {
	dir := t.TempDir()
	addresses := func(text string) (all []netip.Addr) {
		for _, a := range strings.Fields(text) {
			all = append(all, netip.MustParseAddr(a))
		}
		return all
	}
	taken := func(want string) {
		t.Helper()
		names, _ := filepath.Glob(filepath.Join(dir, Network, "*"))
		if got := strings.ReplaceAll(strings.Join(names, " "), filepath.Join(dir, Network)+"/", ""); got != want {
			t.Errorf("host-local finds %q taken; want %q", got, want)
		}
	}
	reserve := func(pods ByPod) {
		t.Helper()
		if err := Reserve(dir, pods); err != nil {
			t.Fatal(err)
		}
	}
	reserve(ByPod{"gone": addresses("10.42.1.9")})
	if err := os.WriteFile(lease(dir, netip.MustParseAddr("10.42.1.3")), []byte("sandbox\r\neth0"), 0o600); err != nil {
		t.Fatal(err)
	}
	reserve(ByPod{"dual": addresses("10.42.1.2 fd00::2"), "running": addresses("10.42.1.3"), "old-share": addresses("10.42.7.2")})
	taken("10.42.1.2 10.42.1.3 10.42.7.2 fd00::2")

	for _, c := range []struct{ network, uid, want string }{
		{"other", "dual", "[]"}, {Network, "new", "[]"}, {Network, "running", "[]"}, {Network, "old-share", "[]"},
		{Network, "dual", "[10.42.1.2 fd00::2]"},
		{Network, "dual", "[10.42.1.2 fd00::2]"}, // after a sandbox that has failed
	} {
		config := fmt.Sprintf(`{"name": %q, "mtu": 1450, "ipam": {"dataDir": %q, "ranges": [[{"subnet": "10.42.1.0/24"}], [{"subnet": "fd00::/64"}]]}}`, c.network, dir)
		changed, held, err := Claim(dir, []byte(config), "IgnoreUnknown=1;K8S_POD_UID="+c.uid+";K8S_POD_NAME=a")
		held.Close()
		var got struct {
			MTU           int
			RuntimeConfig struct{ IPs []string }
		}
		if err != nil || json.Unmarshal(changed, &got) != nil || got.MTU != 1450 || fmt.Sprint(got.RuntimeConfig.IPs) != c.want {
			t.Errorf("%s in %s gets %s, %v; want the addresses %s", c.uid, c.network, changed, err, c.want)
		}
	}
	taken("10.42.1.3 10.42.7.2")
	reserve(nil)
	taken("10.42.1.3")
}
