package vm

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

// qemuPackages are what an installation consists of, with their dependencies.
var qemuPackages = []string{"qemu-system-x86/" + debian.Backports, "qemu-system-arm/" + debian.Backports, "libfaketime"}

// installation is QEMU from the backports of the Debian release that images are made of, unpacked in the build cache.
//
// Debian 12 and 13 thus run the same QEMU. Their own, 7.2 and 10.0, crash an emulated PC more often: see "QEMU" in hack/README.md.
type installation struct {
	root      string // of the unpacked packages
	libraries string // the folder of the build machine's architecture in its usr/lib
}

// installed is the installation of this process, once it has one. Asking apt again for each machine would take seconds.
var installed struct {
	mu   sync.Mutex
	qemu *installation
}

// Install downloads QEMU into the build cache, unless it is there. Start does so too; call Install first to keep the download out of
// a time limit.
func Install(ctx context.Context) error {
	_, err := install(ctx)
	return err
}

func install(ctx context.Context) (*installation, error) {
	installed.mu.Lock()
	defer installed.mu.Unlock()
	if installed.qemu != nil {
		return installed.qemu, nil
	}
	root, err := thirdparty.DebianTree(ctx, qemuPackages...)
	if err != nil {
		return nil, fmt.Errorf("install QEMU: %w", err)
	}
	modules, _ := filepath.Glob(filepath.Join(root, "usr/lib/*-linux-*/qemu")) // a bad pattern matches nothing
	if len(modules) == 0 {
		return nil, fmt.Errorf("install QEMU: %s has no folder with its modules", root)
	}
	q := &installation{root: root, libraries: filepath.Dir(modules[0])}
	// The dynamic linker only warns of a missing LD_PRELOAD, and the clocks would run at real time.
	if _, err := os.Stat(q.faketime()); err != nil {
		return nil, fmt.Errorf("install QEMU: %w", err)
	}
	installed.qemu = q
	return q, nil
}

// command prepares one of QEMU's programs, such as "qemu-system-arm", to run with the installation's own modules and ROMs.
func (q *installation) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := debian.Command(ctx, q.root, "usr/bin/"+program, args...)
	for _, roms := range []string{"usr/share/qemu", "usr/share/seabios"} {
		cmd.Args = append(cmd.Args, "-L", filepath.Join(q.root, roms))
	}
	cmd.Env = append(cmd.Env, "QEMU_MODULE_DIR="+filepath.Join(q.libraries, "qemu"))
	return cmd
}

// faketime returns the path of the library that slows QEMU's clocks.
func (q *installation) faketime() string {
	return filepath.Join(q.libraries, "faketime/libfaketimeMT.so.1")
}
