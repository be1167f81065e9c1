package wear

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// preEOLWarning is the value of PRE_EOL_INFO from which 80 % of the reserved blocks are used (JEDEC JESD84-B51).
const preEOLWarning = 2

// readEMMC reads the estimate in a card's directory of sysfs. The kernel asks the card only once, at the boot.
func readEMMC(dir string) (*Estimate, error) {
	// A card has a value for each of its two kinds of memory: 1 is 0 to 10 %, 2 is 10 to 20 %, and 11 is more than 100 %.
	var kindA, kindB, preEOL int
	err := scanFile(filepath.Join(dir, "life_time"), &kindA, &kindB)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // an SD card
	}
	if err := errors.Join(err, scanFile(filepath.Join(dir, "pre_eol_info"), &preEOL)); err != nil {
		return nil, err
	}
	step := max(kindA, kindB)
	if step == 0 && preEOL == 0 {
		return nil, nil // older than eMMC 5.0
	}
	return &Estimate{UsedPercent: max(step-1, 0) * 10, ReserveLow: preEOL >= preEOLWarning}, nil
}

// scanFile reads numbers such as 0x0b.
func scanFile(path string, numbers ...any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if _, err := fmt.Sscan(string(text), numbers...); err != nil {
		return fmt.Errorf("read %s: %w", filepath.Base(path), err)
	}
	return nil
}
