package main

import (
	"context"
	"errors"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/cluster"
)

// runOrGoBack runs the node. If a newer release has written the data, as after a rollback, it restores the snapshot from before
// the upgrade and runs the node with that. If it cannot, it says why and waits to be stopped, because another start would not
// help.
func runOrGoBack(ctx context.Context, c cluster.Config) error {
	err := cluster.Run(ctx, c)
	var other *store.FormatError
	if !errors.As(err, &other) {
		return err
	}
	c.Logger.Error("store: the data cannot be read", "error", other)
	lost, err := cluster.GoBack(ctx, c.Dir, other, c.Logger)
	if err != nil {
		c.Logger.Error("store: it does not start", "error", err)
		if _, notifyErr := daemon.SdNotify(false, notify.Status(err.Error())); notifyErr != nil {
			c.Logger.Warn("store: notify status", "error", notifyErr)
		}
		<-ctx.Done()
		return err
	}
	c.Logger.Error("store: went back to the snapshot from before the upgrade", "loss", lost.String())
	// The message goes to the console for people at the machine. The status has it too.
	say := initctl.Request{Verb: initctl.VerbAnnounce, Text: "THE STORE WENT BACK TO BEFORE THE UPGRADE: " + lost.String()}
	if err := (initctl.Client{Path: initctl.Path}).Do(ctx, say); err != nil {
		c.Logger.Warn("store: tell the console", "error", err)
	}
	return cluster.Run(ctx, c)
}
