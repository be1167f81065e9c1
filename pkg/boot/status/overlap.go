package status

import (
	"net/netip"

	"github.com/cairn-os/cairn/pkg/config"
)

// OverlapWith says which network of the machine overlaps one of the cluster's networks, or returns "".
func (s Status) OverlapWith(cluster []netip.Prefix) string {
	for _, address := range s.Addresses {
		lan, _ := netip.ParsePrefix(address.Prefix) // an invalid one overlaps nothing
		if text := config.Overlap(lan, cluster); text != "" {
			return text
		}
	}
	return ""
}
