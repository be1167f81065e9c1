//go:build linux

package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

// maxAlike is how many devices with the same driver the text names. A board's GPU is a dozen devices.
const maxAlike = 3

// driverLines names each device with its set.
func driverLines(d status.Drivers) []string {
	if d.Error != "" {
		return []string{d.Error}
	}
	var lines []string
	seen := map[string]int{}
	for _, m := range d.Missing {
		driver := strings.Join(m.Modules, ", ") + ", in the set " + m.Set
		seen[driver]++
		switch n := seen[driver]; {
		case n <= maxAlike:
			lines = append(lines, m.Device+": "+driver)
		case n == maxAlike+1:
			lines = append(lines, "more devices: "+driver)
		}
	}
	return lines
}

func printDriverStatus(w io.Writer, d *status.Drivers) {
	if d != nil && (len(d.Missing) > 0 || d.Error != "") {
		fmt.Fprintf(w, "\nDEVICES WHOSE DRIVER THIS IMAGE LACKS\n%s\n", strings.Join(driverLines(*d), "\n"))
	}
}
