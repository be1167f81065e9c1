package schedule

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/childerror"
)

// ErrRunning says that another process is sending a backup.
var ErrRunning = childerror.New("BackupRunning", "another backup is on its way; `cairnctl status` shows when it has arrived")

// Lock lets one process at a time send a backup. The kernel releases it when the process ends. Its file holds a counter, by which
// cairnd tells a slow run from one that hangs.
type Lock struct {
	file  *os.File
	steps atomic.Int64
}

// Lock takes the machine's lock, or returns ErrRunning.
func (m Machine) Lock() (*Lock, error) {
	file, err := os.OpenFile(m.path(lockPath), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock backups: %w", err)
	}
	// Unlike with flock(2), others can look at this kind of lock without taking it.
	err = unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if err == nil {
		return &Lock{file: file}, nil
	}
	file.Close() // nothing was written
	if errors.Is(err, unix.EAGAIN) {
		return nil, ErrRunning
	}
	return nil, fmt.Errorf("lock backups: %w", err)
}

// Progress tells cairnd that the run has moved. Several goroutines may call it.
func (l *Lock) Progress() {
	_, _ = l.file.WriteAt(strconv.AppendInt(nil, l.steps.Add(1), 10), 0) // if that keeps failing, cairnd ends the run and reports it
}

// Release lets the next run begin.
func (l *Lock) Release() { l.file.Close() }

func (m Machine) running() bool {
	file, err := os.Open(m.path(lockPath))
	if err != nil {
		return false
	}
	defer file.Close() // read only
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// progress returns a text that changes while a run moves.
func (m Machine) progress() string {
	text, _ := os.ReadFile(m.path(lockPath)) // empty before the first run
	return string(text)
}
