// Package netspace gives tests and tools network namespaces beside the one that they run in. That needs root.
package netspace

import (
	"runtime"
	"testing"

	"github.com/vishvananda/netns"
)

// The main thread must stay where it is: its namespaces are those that /proc and ip(8) show for the process.
func init() { runtime.LockOSThread() }

// Space is a network namespace: a file descriptor of this process.
type Space netns.NsHandle

// New returns a new namespace, which lasts until the test ends.
func New(t testing.TB) Space {
	t.Helper()
	s, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// Open returns a new namespace, which the caller must close.
func Open() (Space, error) {
	var ns netns.NsHandle
	err := onThread(func() (err error) {
		ns, err = netns.New() // and enters it
		return err
	})
	return Space(ns), err
}

// Close lets the namespace end with its last process and socket.
func (s Space) Close() error { return (*netns.NsHandle)(&s).Close() }

// Do runs do in the namespace. Processes that it starts live there, too.
func (s Space) Do(do func() error) error {
	return onThread(func() error {
		if err := netns.Set(netns.NsHandle(s)); err != nil {
			return err
		}
		return do()
	})
}

// onThread runs do on a thread of its own and throws the thread away: the namespace it entered goes with it.
func onThread(do func() error) error {
	failed := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked
		failed <- do()
	}()
	return <-failed
}
