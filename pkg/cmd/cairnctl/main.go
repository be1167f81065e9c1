// Command cairnctl is the operator's command: it shows and steers a node, and checks cloud-configs. On macOS it has only the
// commands that need no node, and --node.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/cairn-os/cairn/pkg/linux/childerror"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	code := run(withParent(withCaller(ctx), childerror.FindParent()), os.Stdout, os.Stderr, os.Args[1:], ownPaths())
	stop()
	os.Exit(code)
}
