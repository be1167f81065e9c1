package shims

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	task "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/ttrpc"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// strikes is how many questions in a row a shim may leave unanswered. They are counted, not timed, so a machine that stood still
// as a whole loses no pods.
const strikes = 5

// Watchdog kills a shim that hangs. Its containers would stop at their next line of output, and the kubelet could neither measure nor
// restart them. Once the shim is dead, containerd ends them and the kubelet starts them again.
type Watchdog struct {
	Sockets    string        // the directory of the shims' sockets
	Containerd string        // containerd's own socket
	Interval   time.Duration // between two questions, and the time for an answer
	Log        *slog.Logger

	mu     sync.Mutex
	missed map[string]int // unanswered questions in a row, by socket
}

// Hangs reports whether a group's shim has not answered the last question.
func (w *Watchdog) Hangs(group string) bool {
	address, _ := shim.CreateSocketAddress(namespaces.WithNamespace(context.Background(), "k8s.io"), w.Sockets, w.Containerd, group, false) // it has a namespace
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.missed[strings.TrimPrefix(address, "unix://")] > 0
}

// Run asks all shims until ctx ends.
func (w *Watchdog) Run(ctx context.Context) {
	for next := time.Now(); retry.Pause(ctx, time.Until(next)) == nil; {
		next = time.Now().Add(w.Interval)
		w.round(ctx)
	}
}

func (w *Watchdog) round(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, w.Interval)
	defer cancel()
	entries, _ := os.ReadDir(w.Sockets) // the first shim makes it
	results := make([]error, len(entries))
	var all sync.WaitGroup
	for i, entry := range entries {
		all.Go(func() { results[i] = ask(asking, filepath.Join(w.Sockets, entry.Name())) })
	}
	all.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	missed := map[string]int{}
	for i, entry := range entries {
		socket := filepath.Join(w.Sockets, entry.Name())
		switch err := results[i]; {
		case errors.Is(err, context.DeadlineExceeded):
			if missed[socket] = w.missed[socket] + 1; missed[socket] >= strikes {
				w.Log.Error("a shim hangs and is killed; its pods start again", "socket", socket, "error", killListener(socket))
			}
		case errors.Is(err, unix.ECONNREFUSED):
			// The shim of a group leaves its socket behind. A new socket also refuses, between bind and listen.
			if info, err := entry.Info(); err == nil && time.Since(info.ModTime()).Abs() > w.Interval {
				_ = os.Remove(socket) // the next round tries again
			}
		}
	}
	w.missed = missed
}

// ask puts a question to a shim, which takes the lock of its containers to answer.
func ask(ctx context.Context, socket string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	client := ttrpc.NewClient(conn)
	defer client.Close()
	_, err = task.NewTTRPCTaskClient(client).Connect(ctx, &task.ConnectRequest{})
	return err
}

// killListener kills the processes that listen on a socket: the shim, and children that have inherited it. SO_PEERCRED would name the
// process that started the shim, which has ended.
func killListener(socket string) error {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return err
	}
	table, err := proc.NetUNIX()
	if err != nil {
		return err
	}
	var names []string // as the links in /proc/PID/fd have them
	for _, row := range table.Rows {
		if row.Path == socket {
			names = append(names, fmt.Sprintf("socket:[%d]", row.Inode))
		}
	}
	processes, err := proc.AllProcs()
	if err != nil {
		return err
	}
	err = errors.New("no process has the socket")
	for _, p := range processes {
		files, _ := p.FileDescriptorTargets() // it may have ended
		if slices.ContainsFunc(files, func(file string) bool { return slices.Contains(names, file) }) {
			err = unix.Kill(p.PID, unix.SIGKILL)
		}
	}
	return err
}
