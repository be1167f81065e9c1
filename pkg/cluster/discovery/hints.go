package discovery

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Hints are the hosts at which the owner says that servers are.
type Hints []string

// Check returns an error unless each is an IP address or a host name.
func (h Hints) Check() error {
	for _, host := range h {
		if _, err := netip.ParseAddr(host); err != nil && (host == "" || strings.ContainsAny(host, ":/ \t\n")) {
			return fmt.Errorf("%q must be an IP address or a host name, without a port", host)
		}
	}
	return nil
}

// Save replaces the hints that Find returns on the machine below root.
func (h Hints) Save(root string) error {
	return atomicfile.Write(filepath.Join(root, HintFile), []byte(strings.Join(h, "\n")+"\n"), 0o600)
}
