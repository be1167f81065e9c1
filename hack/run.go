package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/kernel"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// armv7Pace is by how much the clock of an emulated armv7 server is slowed. In real time its processes miss their deadlines.
const armv7Pace = 3

// runOptions are the flags of "build.sh run".
type runOptions struct {
	check    bool
	native   bool
	fleet    bool
	keep     bool
	image    image.Options
	firmware string
	memory   int
	diskGiB  int64
	timeout  time.Duration
	config   string
	dir      string
}

func runCommand() *cobra.Command {
	var o runOptions
	cmd := &cobra.Command{
		Use:   "run [amd64|arm64|armv7]",
		Short: "Build the image and boot it",
		Long: "Build the image and boot it: in QEMU, or with --native in namespaces of this machine.\n\n" +
			"Without --check the console stays attached until the machine is off. Meanwhile, in a\n" +
			"second terminal:\n\n" +
			"  export KUBECONFIG=out/run/kubeconfig\n  out/run/kubectl get nodes,pods\n" +
			"  ssh -i out/run/ssh_key -p 2222 -o NoHostAuthenticationForLocalhost=yes root@127.0.0.1 cairnctl status\n\n" +
			"A machine of --native has no ssh: the run prints the command that enters it.\n" +
			"A machine of armv7 takes about ten minutes to start, and its clock is slowed.\n" +
			"Ctrl-A X leaves the console and cuts the power.",
		Example: "  ./build.sh run --check\n  ./build.sh run --firmware uefi --memory 512\n" +
			"  ./build.sh run --native --check\n  ./build.sh run --native --fleet\n  ./build.sh run arm64",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if o.image.Target, err = target.Named(strings.Join(args, "")); err != nil {
				return err
			}
			return run(cmd.Context(), o, cmd.OutOrStdout())
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.check, "check", false, "deploy a pod, fetch its page through a Service, print the timeline, power off; exit code 0 if all of it worked")
	f.BoolVar(&o.native, "native", false, "run the root tree in namespaces of this machine instead of QEMU (needs root)")
	f.BoolVar(&o.fleet, "fleet", false, "with --native: start a hub and three shops, and print the address of the hub's page")
	f.BoolVar(&o.keep, "keep", false, "boot the machine of the last run again instead of a new one")
	f.StringVar(&o.firmware, "firmware", "", "what QEMU starts with: for amd64 bios (default) or uefi, for ARM u-boot (default), for arm64 also uefi")
	o.image.AddKernelFlags(f)
	f.IntVar(&o.memory, "memory", 1024, "memory of the QEMU machine in MiB")
	f.Int64Var(&o.diskGiB, "disk", 8, "size of the QEMU machine's disk in GiB (sparse)")
	f.DurationVar(&o.timeout, "timeout", 15*time.Minute, "how long to wait for the pod's page")
	f.StringVar(&o.config, "config", "", "cloud-config to merge over the demonstration's")
	f.StringVar(&o.dir, "dir", "out/run", "where the machine's files go")
	return cmd
}

func run(ctx context.Context, o runOptions, out io.Writer) (err error) {
	firmwares := vm.Firmwares(o.image.Target)
	if o.firmware = cmp.Or(o.firmware, string(firmwares[0])); !slices.Contains(firmwares, vm.Firmware(o.firmware)) {
		return fmt.Errorf("--firmware %q: for %s want one of %v", o.firmware, o.image.Target.Name, firmwares)
	}
	if o.native && o.image.Target != target.AMD64 {
		return fmt.Errorf("--native cannot run %s on this machine's processor; leave it out", o.image.Target.Name)
	}
	choosesKernel := o.image.Kernel != kernel.Debian || len(o.image.With) > 0
	if o.native && choosesKernel {
		return errors.New("--native runs on this machine's kernel; leave out --kernel and --with")
	}
	if o.fleet && (!o.native || o.keep || o.config != "") {
		return errors.New("--fleet needs --native, and goes with neither --keep nor --config")
	}
	b, err := image.New(ctx, o.image)
	if err != nil {
		return err
	}
	build := func(ctx context.Context) (*image.Output, error) { return b.Image(ctx, false) }
	if o.native {
		build = b.Tree
	}
	built, err := build(ctx)
	if err != nil {
		return err
	}
	if o.fleet {
		return runFleet(ctx, o, built, out)
	}
	if !o.native {
		if err := vm.Install(ctx); err != nil {
			return err
		}
	}
	if o.check {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.timeout)
		defer cancel()
	}
	var input io.Reader
	if !o.check {
		var restore func() error
		if ctx, input, restore, err = terminal(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, restore()) }()
	}
	// The machine does not end with ctx: it is ended in order, below.
	m, stop, err := start(context.WithoutCancel(ctx), o, built, input, out)
	if err != nil {
		return err
	}
	if o.check {
		return errors.Join(runner.Check(ctx, m, built, o.dir, out), stop())
	}
	go func() {
		if err := demonstrate(ctx, o, m, built, out); err != nil && ctx.Err() == nil {
			fmt.Fprintf(out, "\n==> No pod serves its page: %v\n", err)
		}
	}()
	select {
	case <-m.Done():
		return nil
	case <-ctx.Done():
		return m.Kill()
	}
}

// demonstrate deploys the pod hello. It says how to use the machine: as soon as that is possible, and again when the pod serves
// its page. It gives up after --timeout, and the machine runs on.
func demonstrate(ctx context.Context, o runOptions, m runner.Machine, built *image.Output, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	say := func(text string) { fmt.Fprintf(out, "\n==> %s\n", text) }
	if native, ok := m.(*runner.Native); ok {
		say(fmt.Sprintf("nsenter --target %d --all --root cairnctl status", native.PID()))
	}
	cluster, err := runner.Access(ctx, m, built, o.dir)
	if err != nil {
		return err
	}
	kubectl := "kubectl"
	if built.KubeCtl != "" {
		kubectl = filepath.Join(o.dir, "kubectl")
	}
	usage := fmt.Sprintf("In a second terminal: KUBECONFIG=%s/kubeconfig %s get nodes,pods", o.dir, kubectl)
	say("Kubernetes starts; without KVM that takes a minute or two")
	say(usage)
	if err := cluster.ServeHello(ctx, m, built.HelloTag, say); err != nil {
		return err
	}
	say("Ready: a pod serves " + m.Page())
	say(usage)
	return nil
}

// start starts the machine. stop ends it in order and returns when it is off.
func start(ctx context.Context, o runOptions, built *image.Output, input io.Reader, out io.Writer) (m runner.Machine, stop func() error, err error) {
	if err := os.MkdirAll(o.dir, 0o755); err != nil {
		return nil, nil, err
	}
	log, err := os.Create(filepath.Join(o.dir, "console.log"))
	if err != nil {
		return nil, nil, err
	}
	console := io.Writer(log)
	if !o.check {
		console = io.MultiWriter(log, out)
	}
	end := func(stop func(context.Context) error) func() error {
		return func() error {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
			defer cancel()
			return errors.Join(stop(ctx), log.Close())
		}
	}
	if o.native {
		n, err := startNative(ctx, o, built, console, input)
		if err != nil {
			return nil, nil, err
		}
		return n, end(n.Stop), nil
	}
	v, err := startVM(ctx, o, built, console, input)
	if err != nil {
		return nil, nil, err
	}
	fmt.Fprintf(out, "==> boots by %s on %s\n", o.firmware, v.Emulated())
	return v, end(v.Stop), nil
}

func startNative(ctx context.Context, o runOptions, built *image.Output, console io.Writer, input io.Reader) (*runner.Native, error) {
	state := filepath.Join(o.dir, "native")
	if !o.keep {
		if err := os.RemoveAll(state); err != nil {
			return nil, err
		}
	}
	extra, err := readConfig(o.config)
	if err != nil {
		return nil, err
	}
	return runner.StartNative(ctx, built, runner.NativeOptions{
		Name: "cairn-1", Address: netip.MustParsePrefix("10.88.0.2/24"), State: state, Console: console, Input: input, Config: extra,
	})
}

func startVM(ctx context.Context, o runOptions, built *image.Output, console io.Writer, input io.Reader) (*runner.VM, error) {
	extra, err := readConfig(o.config)
	if err != nil {
		return nil, err
	}
	options := runner.VMOptions{
		Name: "cairn-1", Dir: o.dir, DiskSize: o.diskGiB << 30, Firmware: vm.Firmware(o.firmware), MemoryMiB: o.memory,
		Console: console, Input: input, Config: extra, APIPort: 6443, SSHPort: 2222, PagePort: 8080, Watchdog: true,
	}
	if built.Target == target.ARMv7 {
		if options.Pace, err = vm.NewPace(ctx, armv7Pace, built.Target); err != nil {
			return nil, err
		}
	}
	create := runner.NewVM
	if o.keep {
		create = runner.OpenVM
	}
	v, err := create(built, options)
	if err != nil {
		return nil, err
	}
	return v, v.Start(ctx)
}

func readConfig(path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	return os.ReadFile(path)
}

// terminal puts the terminal into raw mode, so that keys reach the machine,
// and returns a context that ends at Ctrl-A X.
func terminal(ctx context.Context) (context.Context, io.Reader, func() error, error) {
	nothing := func() error { return nil }
	fd := int(os.Stdin.Fd())
	if !term.IsTerminal(fd) {
		return ctx, nil, nothing, nil
	}
	state, err := makeInputRaw(fd)
	if err != nil {
		return nil, nil, nil, err
	}
	ctx, leave := context.WithCancel(ctx)
	return ctx, &escapeReader{r: os.Stdin, leave: leave}, func() error { return term.Restore(fd, state) }, nil
}

// makeInputRaw is term.MakeRaw, but a line feed still starts a new line. A machine in namespaces has no terminal of its own to do that.
func makeInputRaw(fd int) (*term.State, error) {
	state, err := term.MakeRaw(fd)
	if err != nil {
		return nil, err
	}
	modes, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err == nil {
		modes.Oflag |= unix.OPOST | unix.ONLCR
		err = unix.IoctlSetTermios(fd, unix.TCSETS, modes)
	}
	if err != nil {
		return nil, errors.Join(err, term.Restore(fd, state))
	}
	return state, nil
}

// escapeReader passes keys on and watches for Ctrl-A X.
type escapeReader struct {
	r      io.Reader
	leave  func()
	prefix bool
}

// Read implements io.Reader.
func (e *escapeReader) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	for _, c := range p[:n] {
		if e.prefix && (c == 'x' || c == 'X') {
			e.leave()
			return 0, io.EOF
		}
		e.prefix = c == 'A'-'@'
	}
	return n, err
}
