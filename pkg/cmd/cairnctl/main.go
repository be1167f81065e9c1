// Command cairnctl is the operator's command: it shows and steers a node, and checks cloud-configs. On macOS it has only the
// commands that need no node, and --node.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	code := run(withCaller(ctx), os.Stdout, os.Stderr, os.Args[1:], ownPaths())
	stop()
	os.Exit(code)
}
