package timerslack

import (
	"errors"
	"io/fs"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestSetReachesOtherThreads(t *testing.T) {
	ask, answer := make(chan struct{}), make(chan time.Duration)
	defer close(ask)
	go func() {
		runtime.LockOSThread()
		for range ask {
			ns, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
			answer <- time.Duration(ns)
		}
	}()
	slack := func() time.Duration { ask <- struct{}{}; return <-answer }
	slack() // the thread exists now
	for _, want := range []time.Duration{Idle, Usual} {
		err := Set(want)
		if errors.Is(err, fs.ErrPermission) {
			t.Skip("needs CAP_SYS_NICE")
		}
		if got := slack(); err != nil || got != want {
			t.Errorf("after Set(%v) = %v another thread has %v", want, err, got)
		}
	}
}
