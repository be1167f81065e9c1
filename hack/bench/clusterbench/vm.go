package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/pkg/build/image"
)

// smallMiB is the memory of the smallest server.
const smallMiB = 1024

// vm is a server in QEMU that is Ready.
type vm struct {
	*runner.VM
	api   *runner.Cluster
	owner owner
	start time.Duration // from power-on to Ready
}

// bootVM starts a new server in QEMU. The caller kills it.
func (r *run) bootVM(ctx context.Context, built *image.Output, memoryMiB int) (*vm, error) {
	if err := os.MkdirAll(r.Dir, 0o755); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(r.Dir, "vm")
	if err != nil {
		return nil, err
	}
	m, err := runner.NewVM(built, runner.VMOptions{Name: "bench", Dir: dir, DiskSize: 6 << 30, MemoryMiB: memoryMiB})
	if err != nil {
		return nil, err
	}
	if err := m.Start(ctx); err != nil {
		return nil, err
	}
	boot, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	api, err := runner.Access(boot, m, built, dir)
	if err == nil {
		err = api.WaitNodeReady(boot, m.Name())
	}
	if err != nil {
		return nil, errors.Join(err, m.Kill())
	}
	return &vm{VM: m, api: api, owner: owner{built.Tree, dir}, start: time.Since(m.PowerOn())}, nil
}

// memory is MemTotal, MemAvailable, and SwapTotal - SwapFree, in MiB.
type memory struct{ total, available, swapped float64 }

func (m memory) used() float64 { return m.total - m.available + m.swapped }

func (m *vm) memory(ctx context.Context) (memory, error) {
	got, err := runner.ReadMemory(ctx, m)
	return memory{mebibytes(got.Total), mebibytes(got.Available), mebibytes(got.Swapped)}, err
}

// noteProcesses adds a note with the memory of the machine's processes and of its kernel.
func (m *vm) noteProcesses(ctx context.Context, r *run, label string) error {
	text, err := m.Run(ctx, `for p in /proc/[0-9]*; do
		echo "$(tr '\0' ' ' <$p/cmdline | sed 's/.*cairn-kube //; s/ .*//; s,.*/,,') $(grep -E '^(RssAnon|VmSwap)' $p/status | xargs)"
	done 2>/dev/null | awk 'NF == 7 {n[$1] += $3 + $6} END {for (p in n) if (n[p] > 1024) printf "%s %.0f, ", p, n[p] / 1024}'
	awk '/^(SUnreclaim|PageTables|KernelStack|Shmem|VmallocUsed):/ {printf "%s %.0f, ", $1, $2 / 1024}' /proc/meminfo`)
	r.notes = append(r.notes, fmt.Sprintf("%s, MiB anonymous and of the kernel: %s", label, strings.Trim(strings.ReplaceAll(text, ":", ""), ", \n")))
	return err
}

// idleVMs starts a server of each image, uses it once, and returns their memory once they are idle.
func (r *run) idleVMs(ctx context.Context, images ...*image.Output) (idle []memory, err error) {
	var machines []*vm
	for _, built := range images {
		var m *vm
		if m, err = r.bootVM(ctx, built, smallMiB); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, m.Kill()) }()
		if err := m.owner.useOnce(ctx); err != nil {
			return nil, err
		}
		machines = append(machines, m)
	}
	idle = make([]memory, len(machines))
	if err := r.sample(ctx, r.Plan.Rest, func() error {
		for i, m := range machines {
			now, err := m.memory(ctx)
			if err != nil {
				return err
			}
			idle[i].total += now.total / samples
			idle[i].available += now.available / samples
			idle[i].swapped += now.swapped / samples
		}
		return nil
	}); err != nil {
		return nil, err
	}
	for i, m := range machines {
		if err := m.noteProcesses(ctx, r, "idle server with Linux "+images[i].Release.Kernel); err != nil {
			return nil, err
		}
	}
	return idle, nil
}

// wholeMachine measures the real image with its kernel.
func (r *run) wholeMachine(ctx context.Context) error {
	idle, err := r.idleVMs(ctx, r.Built)
	if err != nil {
		return err
	}
	r.add("idle server with 1 GiB in QEMU: MemTotal - MemAvailable + swap", "MiB", bench.AtMost(serverMiB), idle[0].used(), math.NaN())
	return nil
}

// kernels measures what Debian's kernel costs beside the small one.
func (r *run) kernels(ctx context.Context) error {
	images := pair[*image.Output]{r.Built, r.Small}
	var starts pair[[]time.Duration]
	for round := range r.Plan.Starts {
		for turn := range images {
			i := (round + turn) % 2
			r.step.Update(fmt.Sprintf("start %d/%d, Linux %s", round+1, r.Plan.Starts, images[i].Release.Kernel))
			m, err := r.bootVM(ctx, images[i], smallMiB)
			if err != nil {
				return err
			}
			starts[i] = append(starts[i], m.start)
			if err := m.Kill(); err != nil {
				return err
			}
		}
	}
	r.addSeconds("beside the small kernel: power-on to Ready in QEMU", bench.AtMostPeer(kernelStart), bench.Median(starts[0]), bench.Median(starts[1]))
	idle, err := r.idleVMs(ctx, images[:]...)
	if err != nil {
		return err
	}
	r.add("idle server with the small kernel: MemTotal - MemAvailable + swap", "MiB", bench.AtMost(smallKernelMiB), idle[1].used(), math.NaN())
	r.add("beside the small kernel: MemAvailable, idle", "MiB", bench.Budget{}, idle[0].available, idle[1].available)
	r.add("beside the small kernel: more memory", "MiB", bench.AtMost(kernelMiB), idle[1].available-idle[0].available, math.NaN())
	r.notes = append(r.notes, "beside the small kernel: the peer is Cairn with --kernel small; more memory is less MemAvailable, so the kernel's own code counts")
	return nil
}
