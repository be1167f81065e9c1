package commands

import (
	"context"
	"errors"
	"log/slog"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/cgroup"
)

// Start returns a Runner of this machine's cairnctl, which stops when ctx ends. Its links must run until linked ends, which is a moment
// later: a command may be the reason why cairnd stops.
func Start(ctx context.Context, log *slog.Logger) (r *Runner, linked context.Context) {
	r = &Runner{Program: layout.Cairnctl, SpoolDir: layout.TempDir, Log: log}
	tree, err := cgroup.Open(cgroup.Root)
	if err == nil {
		r.Group, err = tree.Create("remote")
	}
	if err != nil && !errors.Is(err, cgroup.ErrUnsupported) {
		r.Group = nil
		log.Warn("remote commands have no cgroup, so they end with cairnd", "error", err)
	}
	linked, unlink := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		r.Stop()
		unlink()
	})
	return r, linked
}
