package machine

import (
	"context"
	"log/slog"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/wipe"
)

const (
	// firstTrim leaves the disk to the boot and to an upgrade's trial. A machine that is off each night still gets there.
	firstTrim    = time.Hour
	trimInterval = 7 * 24 * time.Hour
)

// keepTrimmed tells the disk which blocks of the data partition are free, until ctx ends. Flash wears less then, and a thin disk of a
// virtual machine shrinks.
func keepTrimmed(ctx context.Context, log *slog.Logger) {
	for pause := firstTrim; retry.Pause(ctx, pause) == nil; pause = trimInterval {
		if err := wipe.TrimGently(ctx, "/var"); err != nil && ctx.Err() == nil {
			log.Warn("the data partition was not trimmed", "error", err)
		}
	}
}
