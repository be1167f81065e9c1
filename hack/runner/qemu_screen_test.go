package runner

import (
	"bytes"
	"context"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
)

const (
	// readScreen prints the second terminal as one line, without the QR code.
	readScreen = `tr -cd ' -~' </dev/vcs2`
	// activeTerminal prints the terminal that the display shows.
	activeTerminal = "cat /sys/class/tty/tty0/active"
	// redrawLimit bounds the time from a change to the screen that shows it, in emulation on a busy machine.
	redrawLimit = 6 * time.Minute
)

// TestVMScreen looks at a machine's display. With CAIRN_SCREENSHOTS=DIRECTORY it keeps the pictures for the manual.
func TestVMScreen(t *testing.T) {
	lane.Long(t, 8, lane.VM)
	t.Run("shop", testShopScreen)
	t.Run("frame buffer", func(t *testing.T) {
		m := startWithDisplay(t, vm.UEFI, "cairn: {"+idleAgent+"}")
		expect(t, m, "services started")
		keepPicture(t, "frame-buffer", awaitBanner(t, m, "red"))
		screenSays(t, does(t, m, readScreen), `For support: ProcessStarting`)
	})
	t.Run("installer", func(t *testing.T) {
		m := startWithDisplay(t, vm.BIOS, "cairn: {install: {device: ask}}")
		showsStatus(t, m, `(?s)cairnd +ready.*install-tty1`)
		does(t, m, "cairnctl restart cairnd")
		shows(t, m, readScreen, "IS NOT KNOWN") // init's text, which no cairnd replaces
		showsStatus(t, m, `cairnd +ready`)
		screenSays(t, does(t, m, activeTerminal), `^tty1$`)
	})
}

func testShopScreen(t *testing.T) {
	m := startWithDisplay(t, vm.BIOS, `cairn: {password: secret, health: {support_text: "IT support: 0800 555 0199\nEvery day from 6 to 22"}}`)
	expect(t, m, `node vm-1 Ready after`) // asking by ssh meanwhile would slow the boot
	showsHealthy(t, m)
	keepPicture(t, "healthy", awaitBanner(t, m, "green"))
	screenSays(t, does(t, m, readScreen), "THIS COMPUTER IS WORKING", "IT support: 0800 555 0199 +Every day", `Name +vm-1 `,
		`Address +10\.0\.2\.15 `, `Version +\d`, `Cable +connected`, `Gateway +answers`)

	t.Log("The kernel's messages stay on the first terminal, and keys do not reach the second.")
	for _, key := range []string{"q", "q", "q"} {
		must(t, m.machine.Press(t.Context(), key))
	}
	does(t, m, "echo '<2>a word of the kernel' >/dev/kmsg")
	shows(t, m, "grep -c 'a word of the kernel' /dev/vcs1", `^1$`)
	if text := does(t, m, readScreen); strings.Contains(text, "a word of the kernel") || strings.Contains(text, "qqq") {
		t.Errorf("the screen says %q", text)
	}

	t.Log("The cable is pulled. ssh is gone then, so the machine keeps what it shows.")
	does(t, m, `(until grep -q 'NO NETWORK' /dev/vcs2; do sleep 1; done; cairnctl status >/run/pulled; `+
		readScreen+` >>/run/pulled; echo the screen is kept >/dev/ttyS0) </dev/null >/dev/null 2>&1 &`)
	must(t, m.machine.SetCable(t.Context(), false))
	_, _, err := m.Console().Wait(within(t, redrawLimit), regexp.MustCompile("the screen is kept"), 0)
	must(t, err)
	keepPicture(t, "no-cable", awaitBanner(t, m, "red"))
	must(t, m.machine.SetCable(t.Context(), true))
	awaitBanner(t, m, "green")
	screenSays(t, does(t, m, "cat /run/pulled"), `^Unhealthy.*eth0 has no carrier.*NetworkDown`,
		"Plug in the network cable", "IT support", `Cable +not connected`, `DNS +no answer`, `For support: NetworkDown`)

	t.Log("The screen does not stay green without cairnd.")
	does(t, m, "cairnctl stop cairnd")
	keepPicture(t, "unknown", awaitBanner(t, m, "blue"))
	does(t, m, "cairnctl start cairnd")
	awaitBanner(t, m, "green")

	t.Log("A new text needs no reboot, and does not take the display from a person at the login.")
	must(t, m.machine.Press(t.Context(), "alt", "f1"))
	shows(t, m, activeTerminal, `^tty1$`)
	for _, key := range []string{"k", "ret"} {
		must(t, m.machine.Press(t.Context(), key))
	}
	shows(t, m, "grep -c Password: /dev/vcs1", `^1$`)
	does(t, m, `echo 'cairn: {health: {support_text: Ask Kim}}' >/var/lib/cairn/config.d/screen.yaml && cairnctl config apply`)
	shows(t, m, readScreen, "Ask Kim")
	screenSays(t, does(t, m, activeTerminal), `^tty1$`)
	must(t, m.machine.Press(t.Context(), "alt", "f2"))
	awaitBanner(t, m, "green")
}

func startWithDisplay(t *testing.T, firmware vm.Firmware, config string) *VM {
	t.Helper()
	built := builtImage(t)
	pace := newPace(t, busyPace)
	m := newTestVM(t, built, VMOptions{Firmware: firmware, MemoryMiB: 2048, Pace: pace, Config: []byte(config)})
	m.o.Drive = append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), "-device", "VGA")
	power(t, m)
	return m
}

func screenSays(t *testing.T, text string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("%q is missing in:\n%s", pattern, text)
		}
	}
}

// awaitBanner waits until the display has a banner of that colour, and returns the picture. It wants the same picture twice, because
// one may be taken in the middle of a redraw.
func awaitBanner(t *testing.T, m *VM, want string) (picture image.Image) {
	t.Helper()
	var before []byte
	must(t, poll(within(t, redrawLimit), "the banner is "+want, func(ctx context.Context) (bool, error) {
		file, err := m.machine.Screenshot(ctx)
		still := bytes.Equal(file, before)
		if before = file; err != nil || !still {
			return false, err
		}
		if picture, err = png.Decode(bytes.NewReader(file)); err != nil {
			return false, err
		}
		if got := colourName(picture.At(picture.Bounds().Dx()-20, 8)); got != want { // at the end of the first line
			return false, fmt.Errorf("it is %s", got)
		}
		return true, nil
	}))
	return picture
}

// colourName names the three primary colours.
func colourName(c color.Color) string {
	r, g, b, _ := c.RGBA()
	switch [3]bool{r >= 0x8000, g >= 0x8000, b >= 0x8000} {
	case [3]bool{true, false, false}:
		return "red"
	case [3]bool{false, true, false}:
		return "green"
	case [3]bool{false, false, true}:
		return "blue"
	}
	return fmt.Sprint(c)
}

// keepPicture writes a picture to the directory CAIRN_SCREENSHOTS, if that is set. A palette makes the file small enough for the image.
func keepPicture(t *testing.T, name string, picture image.Image) {
	t.Helper()
	dir := os.Getenv("CAIRN_SCREENSHOTS")
	if dir == "" {
		return
	}
	small := image.NewPaletted(picture.Bounds(), nil)
	for y := range picture.Bounds().Dy() {
		for x := range picture.Bounds().Dx() {
			c := picture.At(x, y)
			if !slices.Contains(small.Palette, c) {
				small.Palette = append(small.Palette, c)
			}
			small.Set(x, y, c)
		}
	}
	var file bytes.Buffer
	must(t, (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&file, small))
	must(t, os.WriteFile(filepath.Join(dir, "screen-"+name+".png"), file.Bytes(), 0o644))
}
