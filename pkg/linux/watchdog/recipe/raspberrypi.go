package recipe

import (
	"fmt"
	"path/filepath"
)

// raspberryPi arms the watchdog of a Raspberry Pi as drivers/watchdog/bcm2835_wdt.c does. It counts 16 seconds at most,
// not Timeout; the kernel must reach its driver in that time.
func raspberryPi(d device) (Recipe, error) {
	const (
		control, counter = 0x1c, 0x24
		password         = 0x5a000000
	)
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
