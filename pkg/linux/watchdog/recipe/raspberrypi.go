package recipe

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	// armedFile holds how long after the kernel's start this boot armed the watchdog, as a time.Duration's text.
	armedFile = "run/watchdog-armed"
	// piLimit is half of what a Pi's watchdog counts. The rest is for reading the initramfs, which precedes the kernel's clock, and
	// for a slower release.
	piLimit = 8 * time.Second
)

// NoteArmed tells Find how long after the kernel's start this boot has armed the watchdog. root is where /run is found.
func NoteArmed(root string, at time.Duration) error {
	return os.WriteFile(filepath.Join(root, armedFile), []byte(at.String()), 0o644)
}

// armedInTime returns an error unless this boot has reached the watchdog's driver within piLimit. On a slower machine the watchdog
// would end each trial, and no later release could change that: the running one writes the recipe.
func armedInTime(root string) error {
	text, err := os.ReadFile(filepath.Join(root, armedFile))
	if err != nil {
		return fmt.Errorf("it is not known when this boot reached the driver: %w", err)
	}
	at, err := time.ParseDuration(string(text))
	if err == nil && at > piLimit {
		err = fmt.Errorf("this boot reached the driver after %v, too late for a watchdog that counts 16s", at.Round(time.Second/10))
	}
	return err
}

// raspberryPi arms the watchdog of a Raspberry Pi as drivers/watchdog/bcm2835_wdt.c does. It counts 16 seconds at most,
// not Timeout; the kernel must reach its driver in that time.
func raspberryPi(d device) (Recipe, error) {
	const (
		control, counter = 0x1c, 0x24
		password         = 0x5a000000
	)
	if err := armedInTime(d.root); err != nil {
		return nil, err
	}
	path, err := filepath.EvalSymlinks(filepath.Join(d.path, "device")) // .../3f100000.watchdog/bcm2835-wdt
	if err != nil {
		return nil, err
	}
	var base uint64
	if _, err := fmt.Sscanf(filepath.Base(filepath.Dir(path)), "%x.watchdog", &base); err != nil {
		return nil, fmt.Errorf("%s does not say where the registers are", path)
	}
	return Recipe{
		set("write_dword", base+counter, password|0xfffff, 0),
		set("write_dword", base+control, password|0x20, 0xff000030), // a full reset when the counter ends
	}, nil
}
