// Command cairn-store serves Kubernetes' state as an etcd-compatible endpoint
// on a unix socket. The state lives in a dqlite database. Its other commands
// verify and restore snapshots, and recover a store that lost its quorum.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"

	"github.com/cairn-os/cairn/pkg/linux/childerror"
	"github.com/cairn-os/cairn/pkg/linux/gcpace"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/timerslack"
)

func main() {
	parent := childerror.FindParent()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	go gcpace.Run(ctx, timerslack.Follow)
	t := terminal{in: os.Stdin, out: os.Stdout, err: os.Stderr, person: term.IsTerminal(int(os.Stdin.Fd()))}
	if err := run(ctx, os.Args[1:], t); err != nil && !errors.Is(err, flag.ErrHelp) {
		if !parent.Send(err) {
			fmt.Fprintln(os.Stderr, "cairn-store:", err)
			notify.GiveUp(err)
		}
		os.Exit(1)
	}
}
