package serialport

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestNames holds names that udev gave the same devices.
func TestNames(t *testing.T) {
	const (
		usb  = "/devices/pci0000:00/0000:00:14.0/usb1/"
		ftdi = usb + "1-1/1-1.2"
		acm  = usb + "1-3"
	)
	sys := t.TempDir()
	for name, text := range map[string]string{
		ftdi + "/manufacturer": "FTDI\n", ftdi + "/product": "FT232R  USB UART\n", ftdi + "/serial": "A50285BI\n",
		ftdi + "/1-1.2:1.0/ttyUSB0/port_number": "0\n",
		acm + "/idVendor":                       "1a86\n", acm + "/product": "Scale (2)\n",
		"/devices/pnp0/00:05/tty/ttyS0/dev": "4:64\n",
	} {
		if err := os.MkdirAll(filepath.Dir(sys+name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(sys+name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for device, want := range map[string][]string{
		ftdi + "/1-1.2:1.0/ttyUSB0/tty/ttyUSB0": {
			"by-id/usb-FTDI_FT232R_USB_UART_A50285BI-if00-port0", "by-path/pci-0000:00:14.0-usb-0:1.2:1.0-port0"},
		acm + "/1-3:1.2/tty/ttyACM0":       {"by-id/usb-1a86_Scale__2_-if02", "by-path/pci-0000:00:14.0-usb-0:3:1.2"},
		"/devices/pnp0/00:05/tty/ttyS0":    nil,
		"/devices/virtual/tty/tty1":        nil,
		"/../../../../../../../etc/passwd": nil,
	} {
		got, err := Names(sys, device)
		if d := cmp.Diff(want, got); d != "" || err != nil {
			t.Errorf("Names(%s): %v\n%s", device, err, d)
		}
	}
}
