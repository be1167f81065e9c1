// Package meminfo tells how much memory the machine has.
package meminfo

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Total returns the machine's memory in bytes, as sysinfo(2) does: without what the kernel took for itself at boot.
func Total() (int64, error) {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0, fmt.Errorf("size of memory: %w", err)
	}
	return int64(uint64(info.Totalram) * uint64(info.Unit)), nil
}

// Available returns how many bytes programs can take without swapping: MemAvailable of proc_meminfo(5).
func Available() (int64, error) { return Field(Path, "MemAvailable") }

// Path is the kernel's file with the use of memory.
const Path = "/proc/meminfo"

// Field returns one size in bytes from the file at path, which is Path on a machine.
func Field(path, name string) (int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		var kib int64
		if _, err := fmt.Sscanf(line, name+": %d kB", &kib); err == nil {
			return kib << 10, nil
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, name)
}
