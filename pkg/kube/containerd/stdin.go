package containerd

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/containerd/v2/plugins/services"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// keepStdinOpen puts an outputHolder around containerd's task service. A process calls it once, before containerd loads its plugins.
//
// The CRI plugin ends a process's input as soon as one of its outputs ends, and reports no error. So
// "kubectl exec -i POD -- sh -c 'cat > FILE'" would write only the start of the file. See
// https://github.com/containerd/containerd/issues/13934. Delete this file when TestNativeMachine/stdin passes without it; with 2.4.3 it fails.
func keepStdinOpen() {
	all := registry.Graph(nil)
	registry.Reset()
	for _, r := range all {
		if r.Type == plugins.ServicePlugin && r.ID == services.TasksService {
			r.InitFn = withOutputHolder(r.InitFn)
		}
		registry.Register(&r)
	}
}

type pluginInit = func(*plugin.InitContext) (any, error)

func withOutputHolder(upstream pluginInit) pluginInit {
	return func(ic *plugin.InitContext) (any, error) {
		service, err := upstream(ic)
		if err != nil {
			return nil, err
		}
		client, ok := service.(tasks.TasksClient)
		if !ok {
			return nil, fmt.Errorf("containerd's task service has the unknown type %T", service)
		}
		return outputHolder{client}, nil
	}
}

// outputHolder is a task service in which the outputs of a process that has an input do not end before the process exits.
type outputHolder struct{ tasks.TasksClient }

// Create prepares a container's main process, whose input comes from "kubectl attach" or "kubectl run -i".
func (h outputHolder) Create(ctx context.Context, r *tasks.CreateTaskRequest, opts ...grpc.CallOption) (*tasks.CreateTaskResponse, error) {
	response, err := h.TasksClient.Create(ctx, r, opts...)
	if err != nil || r.Stdin == "" || r.Terminal { // a terminal is input and output in one
		return response, err
	}
	writers := openFIFOs(os.O_RDWR, r.Stdout, r.Stderr)
	go func() {
		defer writers.close()
		_, _ = h.Wait(context.WithoutCancel(ctx), &tasks.WaitRequest{ContainerID: r.ContainerID}) // it fails if the shim is gone
	}()
	return response, nil
}

// Exec prepares a process of "kubectl exec". The CRI plugin ends ctx when it is done with the process, also if that never started.
func (h outputHolder) Exec(ctx context.Context, r *tasks.ExecProcessRequest, opts ...grpc.CallOption) (*emptypb.Empty, error) {
	response, err := h.TasksClient.Exec(ctx, r, opts...)
	if err != nil || r.Stdin == "" || r.Terminal {
		return response, err
	}
	writers, outputs := openFIFOs(os.O_RDWR, r.Stdout, r.Stderr), openFIFOs(os.O_RDONLY, r.Stdout, r.Stderr)
	go func() {
		defer outputs.close()
		_, err := h.Wait(ctx, &tasks.WaitRequest{ContainerID: r.ContainerID, ExecID: r.ExecID})
		writers.close()
		// While an output is open, a child of the process may still want the input.
		if err == nil && retry.Poll(ctx, outputPoll, func(context.Context) bool { return outputs.ended() }) == nil {
			discardInput(ctx, r.Stdin)
		}
	}()
	return response, nil
}

// outputPoll is how often the outputs of a process that has exited are checked for their end.
const outputPoll = 100 * time.Millisecond

// discardInput reads the FIFO at path until it ends or ctx does. If a process has left much input unread, the CRI plugin would wait
// forever to write the rest, and never report the exit code.
func discardInput(ctx context.Context, path string) {
	input := openFIFOs(os.O_RDONLY, path)
	context.AfterFunc(ctx, input.close)
	for _, f := range input {
		_, _ = io.Copy(io.Discard, f) // it fails when ctx ends
	}
}

// fifos are open named pipes; see fifo(7).
type fifos []*os.File

// openFIFOs does not wait for the other ends. It leaves out what it cannot open: other clients than the CRI plugin may name a URL.
func openFIFOs(flag int, paths ...string) (all fifos) {
	for _, path := range paths {
		if f, err := os.OpenFile(path, flag|unix.O_NONBLOCK, 0); err == nil {
			all = append(all, f)
		}
	}
	return all
}

// ended reports whether all have lost their last writer. It reads nothing.
func (all fifos) ended() bool {
	var polled []unix.PollFd
	for _, f := range all {
		polled = append(polled, unix.PollFd{Fd: int32(f.Fd())}) // without events, poll(2) reports only POLLHUP and errors
	}
	n, err := unix.Poll(polled, 0)
	return err == nil && n == len(all)
}

func (all fifos) close() {
	for _, f := range all {
		f.Close()
	}
}
