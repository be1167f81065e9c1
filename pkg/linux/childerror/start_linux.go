package childerror

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// maxSize bounds what the parent reads, in bytes.
const maxSize = 1 << 20

// Start starts cmd, and returns the function that waits for it. That returns an *Error if the child has failed and sent one, and else what
// cmd.Wait returns.
func Start(cmd *exec.Cmd) (wait func() error, err error) {
	// Unlike a pipe it never blocks the child, and unlike a file it needs no room on the disk.
	fd, err := unix.MemfdCreate("error", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	file := os.NewFile(uintptr(fd), "error")
	cmd.ExtraFiles = append(cmd.ExtraFiles, file)
	cmd.Env = append(cmd.Environ(), fmt.Sprint(variable, "=", unix.Stderr+len(cmd.ExtraFiles)))
	if err := cmd.Start(); err != nil {
		file.Close()
		return nil, err
	}
	return func() error {
		defer file.Close()
		err := cmd.Wait()
		var sent Error
		if err != nil && json.NewDecoder(io.NewSectionReader(file, 0, maxSize)).Decode(&sent) == nil {
			return &sent
		}
		return err
	}, nil
}

// Run starts cmd and waits for it, as Start describes.
func Run(cmd *exec.Cmd) error {
	wait, err := Start(cmd)
	if err != nil {
		return err
	}
	return wait()
}
