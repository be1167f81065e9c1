package logfile

import (
	"context"
	"fmt"
	"io"

	"github.com/cairn-os/cairn/pkg/linux/kmsg"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// The names of the logs that belong to no supervised process. Init's is a file like theirs.
const (
	Init   = "init"
	Kernel = "kernel"
)

// CopyKernel is Copy for the kernel's log. device is kmsg.Path on a machine.
func CopyKernel(ctx context.Context, w io.Writer, device string, opt Options) error {
	r, err := kmsg.OpenReader(device)
	if err != nil {
		return err
	}
	defer r.Close()
	for lines := opt.Lines; ; lines = -1 {
		text, err := r.Next()
		if err != nil {
			return err
		}
		if lines >= 0 {
			text = lastLines(text, lines)
		}
		if _, err := w.Write(text); err != nil {
			return fmt.Errorf("write log: %w", err)
		}
		if !opt.Follow || retry.Pause(ctx, followInterval) != nil {
			return nil
		}
	}
}
