// Package ownaddress passes on which addresses init has given the machine, by its configuration or by a DHCP lease. The kernel does not
// say who has added an address, and pods such as kube-vip or keepalived add theirs to the same interfaces.
package ownaddress

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"strings"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Path is the file, with one address in a line.
const Path = layout.RunDir + "/addresses"

// Write replaces the file at path.
func Write(path string, all []netip.Addr) error {
	var text []byte
	for _, a := range all {
		text = append(a.AppendTo(text), '\n')
	}
	return atomicfile.Write(path, text, 0o644)
}

// Read returns the addresses in the file at path. Without a file there are none.
func Read(path string) ([]netip.Addr, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all []netip.Addr
	for field := range strings.FieldsSeq(string(text)) {
		a, err := netip.ParseAddr(field)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}
		all = append(all, a)
	}
	return all, nil
}
