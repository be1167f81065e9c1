//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
)

const askTimeout = 20 * time.Second

// node is the machine that cairnctl runs on. Requests go to cairnd, or to init if cairnd is down.
type node struct{ paths }

// explain adds to an error what its reader can do.
func explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w (are you root?)", err)
	case socketapi.Down(err):
		return fmt.Errorf("%w: if cairnd or the machine is restarting, try again; "+
			"on a workstation, run cairnctl on the node itself, or give --node NAME: %w", errUnreachable, err)
	case socketapi.TimedOut(err):
		return fmt.Errorf("no answer in time: see 'cairnctl status', and check with 'top' whether the machine is overloaded (%w)", err)
	}
	return err
}

func (n node) inspector() *inspect.Inspector {
	return inspect.New(inspect.Paths{
		Root: n.root, ResolvConf: n.resolvConf, Daemon: n.daemon, Init: n.init, Store: n.store, Control: n.control, Node: n.agent,
	})
}

// status is the machine's status by cairnd. If cairnd is down or hangs, it is init's part.
func (n node) status(ctx context.Context) (status.Status, error) {
	st, err := n.inspector().Basic(ctx)
	return st, explain(err)
}

func (n node) do(ctx context.Context, req initctl.Request) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	aboutDaemon := req.Process == "cairnd" // which would end before it answers
	var err error
	if !aboutDaemon {
		err = machineapi.NewClient(n.daemon).Do(ctx, req)
	}
	if aboutDaemon || socketapi.Down(err) {
		err = initctl.Client{Path: n.init}.Do(ctx, req)
	}
	if req.Verb.ShutsDown() && initctl.HungUp(err) {
		return nil // init stopped cairnd before it answered
	}
	return explain(err)
}

// logs prints a process's log. If cairnd is down, it reads the file itself: then somebody wants to see cairnd's log.
func (n node) logs(ctx context.Context, w io.Writer, process string, opt logfile.Options) error {
	err := machineapi.NewClient(n.daemon).Logs(ctx, w, process, opt)
	if !socketapi.Down(err) {
		return explain(err)
	}
	direct := logfile.Copy(ctx, w, n.paths.logs, process, opt)
	if errors.Is(direct, logfile.ErrUnknown) {
		if _, initErr := n.status(ctx); errors.Is(initErr, errUnreachable) {
			return initErr
		}
	}
	return direct
}
