package damage

import (
	"os"
	"path/filepath"
	"slices"
)

// openSegments is how many open segments a running member has: the one that it writes, and two that are ready.
const openSegments = 3

// StartNeeds returns how many bytes dqlite allocates when it starts on dir. An orderly stop has freed its open segments, and a
// power cut has not.
func StartNeeds(dir string) int64 {
	needs := int64(openSegments * segmentSize)
	open, _ := filepath.Glob(filepath.Join(dir, "open-*")) // Without a match it needs all.
	for _, path := range open {
		if info, err := os.Stat(path); err == nil {
			needs -= info.Size()
		}
	}
	return max(0, needs)
}

// RemovePrepared removes the open segments behind the last written one. dqlite does that too, but only after it has written
// other files. It changes nothing in a directory that is Damaged.
func RemovePrepared(dir string) error {
	r, err := Inspect(dir)
	if err != nil || r.Damaged() {
		return err
	}
	for _, s := range slices.Backward(r.open) {
		if s.written() {
			break
		}
		if err := os.Remove(filepath.Join(dir, s.name)); err != nil {
			return err
		}
	}
	return nil
}
