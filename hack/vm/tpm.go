package vm

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// TPMDir is the folder below Config.State that holds the TPM's state. A machine whose folder is missing gets a new TPM.
const TPMDir = "tpm"

// tpm is a running swtpm.
type tpm struct {
	cmd    *exec.Cmd
	socket *os.File // QEMU's end of the control channel
}

// startTPM starts a TPM 2.0 for one QEMU. It ends by itself when that QEMU does, even if this process is gone by then.
func startTPM(state string, stderr io.Writer) (*tpm, error) {
	dir := filepath.Join(state, TPMDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	own := os.NewFile(uintptr(pair[0]), "swtpm")
	defer own.Close()
	t := &tpm{
		cmd:    exec.Command("swtpm", "socket", "--tpm2", "--tpmstate", "dir=.", "--ctrl", "type=unixio,clientfd=3", "--terminate"),
		socket: os.NewFile(uintptr(pair[1]), "swtpm"),
	}
	t.cmd.Dir, t.cmd.ExtraFiles, t.cmd.Stderr = dir, []*os.File{own}, stderr
	if err := t.cmd.Start(); err != nil {
		t.socket.Close()
		return nil, fmt.Errorf("%w (install swtpm)", err)
	}
	return t, nil
}

// attach gives the TPM to qemu, which has not started yet.
func (t *tpm) attach(qemu *exec.Cmd) {
	const firstExtraFile = 3
	qemu.Args = append(qemu.Args, "-chardev", fmt.Sprint("socket,id=tpm,fd=", firstExtraFile+len(qemu.ExtraFiles)),
		"-tpmdev", "emulator,id=tpm,chardev=tpm", "-device", "tpm-tis,tpmdev=tpm")
	qemu.ExtraFiles = append(qemu.ExtraFiles, t.socket)
}

// stop cuts the TPM's power, and returns when another swtpm can use its state. A nil TPM has nothing to stop.
func (t *tpm) stop() {
	if t != nil {
		_ = t.cmd.Process.Kill() // it may have ended with QEMU
		_ = t.cmd.Wait()
	}
}
