package podnet

import (
	"testing"

	"github.com/safchain/ethtool"
	"github.com/vishvananda/netlink"

	"github.com/cairn-os/cairn/hack/netspace"
)

// A veth stands for the card whose offload is faulty.
func TestAvoidOffload(t *testing.T) {
	const tunnel = "flannel.1"
	err := netspace.New(t).Do(func() error {
		for _, link := range []netlink.Link{
			&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}, PeerName: "switch"},
			&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: tunnel}, VxlanId: 1},
		} {
			if err := netlink.LinkAdd(link); err != nil {
				return err
			}
		}
		tool, err := ethtool.NewEthtool()
		if err != nil {
			return err
		}
		defer tool.Close()
		for _, driver := range []string{faultyOffload, "veth", "veth"} {
			if err := avoidOffload(tunnel, driver); err != nil {
				return err
			}
			features, err := tool.Features(tunnel)
			if want := driver != "veth"; err != nil || features[checksumOffload] != want {
				t.Errorf("if %s is faulty, the offload is %v, %v; want %v", driver, features[checksumOffload], err, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
