//go:build linux

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/drivers/driverstest"
)

func TestDriverStatus(t *testing.T) {
	n, _ := world(t)
	n.root = driverstest.Boot(t, "omitted vc4 graphics of:*vc4*", "omitted mcp251x can spi:mcp2515")
	if got, _, _ := cairnctl(t, n, "status", "--verbose"); strings.Contains(got, "DRIVER") {
		t.Errorf("without devices the status names drivers:\n%s", got)
	}
	for i := range 5 {
		driverstest.Plug(t, n.root, driverstest.Device{Path: fmt.Sprint("platform/gpu", i), Bus: "platform", Modalias: "of:Cvc4"})
	}
	driverstest.Plug(t, n.root, driverstest.Device{Path: "spi0/spi0.0", Bus: "spi", Modalias: "spi:mcp2515"})
	got, _, _ := cairnctl(t, n, "status", "--verbose")
	want := `
DEVICES WHOSE DRIVER THIS IMAGE LACKS
platform device gpu0: vc4, in the set graphics
platform device gpu1: vc4, in the set graphics
platform device gpu2: vc4, in the set graphics
more devices: vc4, in the set graphics
spi device spi0.0: mcp251x, in the set can
`
	if !strings.Contains(got, want) || !strings.Contains(got, "`./build.sh image --with can,graphics`. [DriverMissing]") {
		t.Errorf("the status lacks the devices or the command:\n%s", got)
	}
}
