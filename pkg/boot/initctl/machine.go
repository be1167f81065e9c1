package initctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// Machine reports a machine's status and carries out requests. A Client asks init; cairnctl asks cairnd first.
type Machine interface {
	Status(ctx context.Context) (status.Status, error)
	Do(ctx context.Context, req Request) error
}

const (
	stateStopped = "stopped" // supervise.Stopped
	stateReady   = "ready"   // supervise.Ready
	lookInterval = 200 * time.Millisecond
	// stopLimit is longer than init lets a process take to stop.
	stopLimit = time.Minute
	// readyLimit is how long whileStopped waits for a process to be ready.
	readyLimit = 3 * time.Minute
)

// StoreUsers returns the processes that use the store's files, in the order in which they stop.
func StoreUsers() []string { return []string{"control", "store"} }

// WithoutStore calls f while the StoreUsers are stopped, and then starts those that ran. With startStore it starts the store in any case.
func WithoutStore(ctx context.Context, m Machine, startStore bool, progress io.Writer, f func() error) error {
	st, err := m.Status(ctx)
	if err != nil {
		return err
	}
	names, err := runningStoreUsers(st, startStore)
	if err != nil {
		return err
	}
	return whileStopped(ctx, m, names, progress, f)
}

func runningStoreUsers(st status.Status, startStore bool) ([]string, error) {
	if _, ok := processOf(st, "store"); !ok {
		return nil, errors.New("this machine has no store: it is an agent, or the cluster keeps its state in an external datastore")
	}
	return slices.DeleteFunc(StoreUsers(), func(name string) bool {
		p, ok := processOf(st, name) // a witness has no control
		staysStopped := p.State == stateStopped && !(startStore && name == "store")
		return !ok || staysStopped
	}), nil
}

// whileStopped stops processes in their order, calls f, and starts them again in the reverse order. It starts them even if f fails or ctx
// ends. It does not call f unless all have stopped. It tells progress what it does.
func whileStopped(ctx context.Context, m Machine, names []string, progress io.Writer, f func() error) (err error) {
	defer func() { err = errors.Join(err, startAgain(ctx, m, names, progress)) }()
	for _, name := range names {
		fmt.Fprintf(progress, "Stopping %s\n", name)
		if err := m.Do(ctx, Request{Verb: VerbStop, Process: name}); err != nil {
			return err
		}
		if err := await(ctx, m, name, stateStopped, stopLimit); err != nil {
			return err
		}
	}
	return f()
}

// startAgain starts processes in the reverse order and waits until they are ready. The end of ctx only ends the waiting.
func startAgain(ctx context.Context, m Machine, names []string, progress io.Writer) error {
	var problems []error
	for _, name := range slices.Backward(names) {
		if err := m.Do(context.WithoutCancel(ctx), Request{Verb: VerbStart, Process: name}); err != nil {
			problems = append(problems, fmt.Errorf("start %s: %w; try 'cairnctl start %[1]s'", name, err))
		}
	}
	for _, name := range slices.Backward(names) {
		fmt.Fprintf(progress, "Starting %s\n", name)
		if err := await(ctx, m, name, stateReady, readyLimit); err != nil {
			problems = append(problems, fmt.Errorf("%w; it is still starting, see 'cairnctl logs %s'", err, name))
			break // the others wait for it
		}
	}
	return errors.Join(problems...)
}

// await waits until a process is in a state.
func await(ctx context.Context, m Machine, name, state string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	last := "not known"
	if retry.Poll(ctx, lookInterval, func(ctx context.Context) bool {
		st, err := m.Status(ctx)
		p, ok := processOf(st, name)
		if err != nil || !ok {
			return false
		}
		last = strings.Join(slices.DeleteFunc([]string{p.State, p.LastExit, p.Message}, func(s string) bool { return s == "" }), ", ")
		return p.State == state
	}) != nil {
		return fmt.Errorf("%s is not %s: it is %s", name, state, last)
	}
	return nil
}

func processOf(st status.Status, name string) (status.Process, bool) {
	i := slices.IndexFunc(st.Processes, func(p status.Process) bool { return p.Name == name })
	if i < 0 {
		return status.Process{}, false
	}
	return st.Processes[i], true
}
