package runner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/build/image"
)

// event is a moment of a machine's way from power-on to a served page.
type event struct {
	name  string
	after time.Duration // since power-on
}

// moments are lines of the console that mark the way to Ready.
var moments = []struct {
	name string
	re   *regexp.Regexp
}{
	{"kernel starts", regexp.MustCompile(`Linux version`)},
	{"first phase", regexp.MustCompile(`phase 1/\d+ `)},
	{"last phase", regexp.MustCompile(`phase (\d+)/(\d+) services`)},
	{"node Ready", regexp.MustCompile(`cairn: node \S+ Ready after`)},
}

// Check follows m from power-on until a pod of the demonstration image serves
// its page through a Service, and prints how long each step took.
func Check(ctx context.Context, m Machine, built *image.Output, dir string, out io.Writer) error {
	var timeline []event
	mark := func(name string) {
		timeline = append(timeline, event{name, time.Since(m.PowerOn())})
		fmt.Fprintf(out, "==> %s after %s\n", name, time.Since(m.PowerOn()).Round(100*time.Millisecond))
	}
	ctx, cancel := whileOn(ctx, m)
	defer cancel()
	cluster, err := Access(ctx, m, built, dir)
	if err != nil {
		return causeOf(ctx, err)
	}
	mark("kubeconfig fetched")
	if err := cluster.ServeHello(ctx, m, built.HelloTag, mark); err != nil {
		return causeOf(ctx, err)
	}
	return report(ctx, m, timeline, out)
}

// ServeHello waits until the node of m is Ready, deploys the demonstration with the image of that tag, and fetches its page.
// It calls done with the name of each step that has ended. When ctx ends first, the error says what it was waiting for and why.
func (c *Cluster) ServeHello(ctx context.Context, m Machine, tag string, done func(step string)) error {
	if err := c.WaitNodeReady(ctx, m.Name()); err != nil {
		return err
	}
	done("node Ready, seen from here")
	if err := c.DeployHello(ctx, tag); err != nil {
		return err
	}
	pod, err := c.WaitPod(ctx, helloName)
	if err != nil {
		return err
	}
	done("pod " + pod.Name + " ready")
	if err := FetchPage(ctx, m.Page()); err != nil {
		return err
	}
	done("page fetched from " + m.Page())
	return nil
}

// whileOn returns a context that also ends when m does, with the console's last lines as its cause.
func whileOn(ctx context.Context, m Machine) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	ended, console := m.Done(), m.Console()
	go func() {
		select {
		case <-ended:
			cancel(fmt.Errorf("the machine ended; its console's end:\n%s", console.Tail(25)))
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}

// causeOf prefers what ended ctx to the error that the end brought about. A deadline or a plain cancellation says less than err.
func causeOf(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, ctx.Err()) {
		return cause
	}
	return err
}

// report prints the timeline, the machine's own account and its memory.
func report(ctx context.Context, m Machine, timeline []event, out io.Writer) error {
	fmt.Fprintf(out, "\n%-40s %s\n", "timeline", "since power-on")
	for _, moment := range moments {
		if line, ok := m.Console().Find(moment.re); ok {
			fmt.Fprintf(out, "%-40s %8.1fs\n", moment.name, line.At.Sub(m.PowerOn()).Seconds())
		}
	}
	for _, e := range timeline {
		fmt.Fprintf(out, "%-40s %8.1fs\n", e.name, e.after.Seconds())
	}
	text, err := m.Run(ctx, "cairnctl status --output json || true")
	if err != nil {
		return fmt.Errorf("ask the machine for its status: %w", err)
	}
	var st status.Status
	if err := json.Unmarshal([]byte(text), &st); err != nil {
		return fmt.Errorf("status of %s: %w", m.Name(), err)
	}
	fmt.Fprintf(out, "\n%-12s %-10s %10s %10s %9s\n", "process", "state", "started", "ready", "RSS MiB")
	for _, p := range st.Processes {
		fmt.Fprintf(out, "%-12s %-10s %10s %10s %9.0f\n", p.Name, p.State, p.StartedS, p.ReadyS, float64(p.RSSBytes)/(1<<20))
	}
	if _, own := m.(*VM); !own {
		return nil // its /proc/meminfo is this machine's
	}
	used, err := UsedMemory(ctx, m)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "memory in use (MemTotal - MemAvailable): %d MiB\n", used>>20)
	return nil
}

// UsedMemory is MemTotal - MemAvailable on m, in bytes.
func UsedMemory(ctx context.Context, m Machine) (int64, error) {
	memory, err := ReadMemory(ctx, m)
	return memory.Total - memory.Available, err
}

// Memory has MemTotal, MemAvailable, and SwapTotal - SwapFree of proc_meminfo(5), in bytes.
type Memory struct{ Total, Available, Swapped int64 }

// ReadMemory returns the memory of m.
func ReadMemory(ctx context.Context, m Machine) (Memory, error) {
	text, err := m.Run(ctx, "cat /proc/meminfo")
	if err != nil {
		return Memory{}, err
	}
	kB := map[string]int64{}
	for _, name := range []string{"MemTotal", "MemAvailable", "SwapTotal", "SwapFree"} {
		match := regexp.MustCompile(name + `: +(\d+) kB`).FindStringSubmatch(text)
		if match == nil {
			return Memory{}, fmt.Errorf("/proc/meminfo of %s lacks %s", m.Name(), name)
		}
		if kB[name], err = strconv.ParseInt(match[1], 10, 64); err != nil {
			return Memory{}, err
		}
	}
	return Memory{kB["MemTotal"] << 10, kB["MemAvailable"] << 10, (kB["SwapTotal"] - kB["SwapFree"]) << 10}, nil
}
