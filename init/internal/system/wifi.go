package system

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/network"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	supplicant       = "/usr/sbin/wpa_supplicant"
	supplicantConfig = layout.RunDir + "/wpa_supplicant.conf"
	// radioTimeout is how long a radio may take to appear: its driver loads firmware first.
	radioTimeout = 15 * time.Second
)

// wifi keeps wpa_supplicant running. That is no supervised service, because the phases before the services need the network.
type wifi struct {
	commands *commands
	leave    func() // ends wpa_supplicant; nil if none runs

	mu   sync.Mutex
	said string // the console's last line about it
}

// join joins the networks of c from now on, instead of earlier ones. A machine without a radio says so, and uses its cable: one
// config file may serve many kinds of boards.
func (w *wifi) join(ctx context.Context, c config.Cairn) error {
	text, err := network.SupplicantConfig(c.WiFi, c.WiFiCountry)
	if old, _ := os.ReadFile(supplicantConfig); err != nil || w.leave != nil && string(old) == text {
		return err
	}
	if w.leave != nil {
		w.leave()
		w.leave = nil
		if link, err := netlink.LinkByName(network.Radio); err == nil { // a killed wpa_supplicant may leave it connected
			_ = netlink.LinkSetDown(link)
		}
	}
	if len(c.WiFi) == 0 {
		return nil
	}
	if err := os.WriteFile(supplicantConfig, []byte(text), 0o600); err != nil {
		return err
	}
	w.say("looking for the networks of cairn.wifi")
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	done := guard.Go(w.commands.log.Printf, "wifi", func() error { w.run(running); return nil })
	w.leave = func() { stop(); <-done }
	return nil
}

// run starts wpa_supplicant again whenever it ends.
func (w *wifi) run(ctx context.Context) {
	waiting, cancel := context.WithTimeout(ctx, radioTimeout)
	defer cancel()
	if awaitRadio(waiting) != nil && ctx.Err() == nil {
		w.say("this machine has no radio that Cairn can drive; see `cairnctl help wifi`")
	}
	for ctx.Err() == nil && awaitRadio(ctx) == nil {
		if err := network.DisablePowerSaving(network.Radio); err != nil {
			w.commands.log.Printf("wifi: %v", err)
		}
		err := w.commands.stream(ctx, w, supplicant, "-D", "nl80211", "-i", network.Radio, "-c", supplicantConfig)
		if retry.Pause(ctx, 10*time.Second) == nil {
			w.say(fmt.Sprintf("wpa_supplicant ended (%v), and starts again", err))
		}
	}
}

func awaitRadio(ctx context.Context) error {
	return retry.Poll(ctx, time.Second, func(context.Context) bool {
		_, err := os.Stat("/sys/class/net/" + network.Radio)
		return err == nil
	})
}

// Write takes wpa_supplicant's output, which comes in whole lines.
func (w *wifi) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		w.say(network.SupplicantEvent(line))
	}
	return len(p), nil
}

// say prints text on the console, unless it is empty or nothing new.
func (w *wifi) say(text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if text != "" && text != w.said {
		w.said = text
		w.commands.log.Printf("wifi: %s", text)
	}
}
