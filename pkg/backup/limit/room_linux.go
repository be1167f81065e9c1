package limit

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// checkEvery is how many bytes are written between two checks. A smaller file is never refused.
	checkEvery = 8 << 20
	// SparePercent is more than the 5 % at which the kubelet evicts pods.
	SparePercent = 6
)

// ErrNoRoom says that a file has grown until its disk is nearly full.
var ErrNoRoom = errors.New("the backup would fill this machine's disk, and pods would be evicted")

// Room returns a writer to f that fails with ErrNoRoom before the disk of f is so full that the kubelet evicts pods.
func Room(f *os.File) io.Writer { return RoomOn(f, f) }

// RoomOn is Room for a writer w whose data end up on the disk of f.
func RoomOn(f *os.File, w io.Writer) io.Writer { return &sparing{file: f, w: w} }

type sparing struct {
	file      *os.File
	w         io.Writer
	unchecked int
}

func (s *sparing) Write(p []byte) (int, error) {
	if s.unchecked += len(p); s.unchecked >= checkEvery {
		s.unchecked = 0
		var st unix.Statfs_t
		if unix.Fstatfs(int(s.file.Fd()), &st) == nil && st.Bavail*100 < st.Blocks*SparePercent {
			return 0, ErrNoRoom
		}
	}
	return s.w.Write(p)
}
