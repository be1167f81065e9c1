// Package smallfile reads files of which somebody else chooses the size.
package smallfile

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// ErrTooLarge says that a file has more bytes than its limit.
var ErrTooLarge = errors.New("the file is too large")

// Read returns the content of the file at path, which may be a pipe. It takes no more memory than a file of limit bytes would.
func Read(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	tooLarge := fmt.Errorf("%s: %w: it has more than %g MiB", path, ErrTooLarge, float64(limit)/(1<<20))
	if info, err := f.Stat(); err == nil && info.Size() > limit {
		return nil, tooLarge
	}
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(data)) > limit {
		return nil, tooLarge
	}
	return data, err
}
