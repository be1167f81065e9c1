package podnet

import (
	"fmt"
	"net"
	"slices"

	"github.com/safchain/ethtool"
)

// faultyOffload is the driver of VMware's network card. It leaves the checksums inside VXLAN packets to the hypervisor, and several
// versions of ESXi get them wrong: pings between the pods of two nodes work, but TCP and DNS do not.
const faultyOffload = "vmxnet3"

// checksumOffload is the kernel's name for what `ethtool -K DEVICE tx` switches on a VXLAN device.
const checksumOffload = "tx-checksum-ip-generic"

// avoidOffload has the kernel compute the checksums of a tunnel's packets if any card of the machine has that driver. The node's own
// interface would not tell: it may be a VLAN, a bond or a bridge on such a card.
func avoidOffload(tunnel, driver string) error {
	tool, err := ethtool.NewEthtool()
	if err != nil {
		return fmt.Errorf("ask for the drivers of the network cards: %w", err)
	}
	defer tool.Close()
	links, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	hasDriver := func(link net.Interface) bool {
		name, _ := tool.DriverName(link.Name) // some links have none
		return name == driver
	}
	if !slices.ContainsFunc(links, hasDriver) {
		return nil
	}
	if err := tool.Change(tunnel, map[string]bool{checksumOffload: false}); err != nil {
		return fmt.Errorf("switch off the checksum offload of %s: %w", tunnel, err)
	}
	return nil
}
