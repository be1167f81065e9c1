// Package limit keeps a backup from taking the whole uplink, or the last room on a disk.
package limit

import (
	"context"
	"io"

	"golang.org/x/time/rate"
)

// Rate returns a writer that passes at most that many bytes a second on to w, until ctx ends. 0 is no limit.
func Rate(ctx context.Context, w io.Writer, bytesPerSecond int64) io.Writer {
	if bytesPerSecond == 0 {
		return w
	}
	const mostAtOnce = 1 << 20
	return paced{ctx, w, rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(bytesPerSecond/10+1, mostAtOnce)))}
}

type paced struct {
	ctx     context.Context
	w       io.Writer
	limiter *rate.Limiter
}

func (p paced) Write(data []byte) (written int, err error) {
	for written < len(data) && err == nil {
		n := min(len(data)-written, p.limiter.Burst())
		if err = p.limiter.WaitN(p.ctx, n); err == nil {
			n, err = p.w.Write(data[written : written+n])
			written += n
		}
	}
	return written, err
}
