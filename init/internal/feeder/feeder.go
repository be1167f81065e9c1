// Package feeder arms the hardware watchdog at boot, and feeds it for as long as init and its supervisor work.
//
//	early stage           Arm, feeding ── HandOn ─┐ execve(2): the watchdog stays armed
//	system stage          Arm takes it over ◀─────┘ feeding
//	shutdown              EndAfter: a shutdown that hangs is not fed for ever
//	reboot                BeforeRestart: no more feeding, still armed until the machine resets
//	power off             Disarm
package feeder

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/uptime"
	"github.com/cairn-os/cairn/pkg/linux/watchdog"
)

// Timeout is how long the machine runs without being fed, if the hardware can count that far. The Raspberry Pi's
// driver takes it modulo 16 s and feeds the hardware every 8 s, so the remainder must be well above 8 s.
const Timeout = time.Minute

// fds is the folder of a process's open files.
const fds = "/proc/self/fd"

var errOver = errors.New("feeding has ended after its time limit")

// Feeder feeds the machine's watchdog. A nil *Feeder does nothing, nor does one without a watchdog.
type Feeder struct {
	logf guard.Logf
	path string

	mu      sync.Mutex // guards what follows
	dog     *watchdog.Watchdog
	told    status.Watchdog
	armedAt time.Duration
	well    func() error
	end     time.Time // of feeding; zero: never
	stop    context.CancelFunc
	fed     <-chan struct{} // closed when feeding has ended
}

// New returns a Feeder for the watchdog at path, which may be missing.
func New(logf guard.Logf, path string) *Feeder { return &Feeder{logf: logf, path: path} }

// Arm arms the watchdog and starts to feed it. If the early stage handed an armed one on, Arm takes that over. If
// this Feeder has armed it before, Arm does nothing. found is false if the machine has no watchdog.
func (f *Feeder) Arm() (found bool, err error) {
	if f == nil {
		return false, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dog != nil {
		return true, nil
	}
	dog, err := watchdog.Inherit(fds, f.path, Timeout)
	if err != nil {
		f.logf("%v", err) // without /proc there was no early stage either
	}
	if dog == nil {
		dog, err = watchdog.Open(f.path, Timeout)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
	reset, err := dog.BootStatus()
	if err != nil {
		f.logf("%v", err)
	}
	if reset {
		f.logf("the watchdog has reset this machine: it hung before this boot")
	}
	f.dog, f.told = dog, status.Watchdog{Name: dog.Name(), TimeoutS: status.InSeconds(dog.Timeout()), CausedReset: reset}
	f.armedAt = uptime.Now()
	f.feed()
	return true, nil
}

// feed starts to feed. mu is held.
func (f *Feeder) feed() {
	feeding, stop := context.WithCancel(context.Background())
	dog := f.dog
	f.stop = stop
	f.fed = guard.Go(f.logf, "watchdog", func() error {
		err := dog.Run(feeding, func(context.Context) error { return f.alive() })
		if feeding.Err() != nil {
			return nil
		}
		return err
	})
}

// alive returns an error if the machine must no longer be fed.
func (f *Feeder) alive() error {
	f.mu.Lock()
	well, end := f.well, f.end
	f.mu.Unlock()
	if !end.IsZero() && !time.Now().Before(end) {
		return errOver
	}
	if well != nil {
		return well()
	}
	return nil
}

// Ask sets a function that the Feeder calls before each feeding. If it returns an error, feeding ends and the
// watchdog resets the machine.
func (f *Feeder) Ask(well func() error) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.well = well
}

// EndAfter ends feeding after d, in case something hangs until then.
func (f *Feeder) EndAfter(d time.Duration) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.end = time.Now().Add(d)
}

// Stop stops feeding. The watchdog stays armed, so what follows must end within one timeout.
func (f *Feeder) Stop() {
	if f == nil {
		return
	}
	f.mu.Lock()
	stop, fed := f.stop, f.fed
	f.stop, f.fed = nil, nil
	f.mu.Unlock()
	if stop != nil {
		stop()
		<-fed
	}
}

// HandOn stops feeding and keeps the watchdog open for the program that this process executes next. Execute it at
// once. If that fails, call Resume.
func (f *Feeder) HandOn() error {
	f.Stop()
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dog == nil {
		return nil
	}
	return f.dog.HandOn()
}

// Resume starts to feed again after Stop or HandOn.
func (f *Feeder) Resume() {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dog != nil && f.stop == nil {
		f.feed()
	}
}

// Disarm stops feeding and disarms the watchdog.
func (f *Feeder) Disarm() error {
	f.Stop() // before, because feeding would arm it again
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dog == nil {
		return nil
	}
	dog := f.dog
	f.dog = nil
	return dog.Disarm()
}

// endWithReset are the watchdogs that stop when the machine resets, by their drivers' names. Others, such as those of a Super I/O
// chip or a BMC, may count on, and would then interrupt the next boot.
var endWithReset = []string{"iTCO_wdt", "wdat_wdt", "SP5100 TCO timer", "i6300ESB timer", "Broadcom BCM2835 Watchdog timer"}

// BeforeRestart stops feeding. It leaves the watchdog armed, in case the restart hangs, unless it may count on during the next boot.
// The kernel must run with watchdog.stop_on_reboot=0, or it stops the watchdog itself.
func (f *Feeder) BeforeRestart() error {
	if s := f.Status(); s != nil && !slices.Contains(endWithReset, s.Name) {
		return f.Disarm()
	}
	f.Stop()
	return nil
}

// ArmedAt returns how long after the kernel's start this Feeder armed the watchdog, or 0.
func (f *Feeder) ArmedAt() time.Duration {
	if f == nil {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.armedAt
}

// Status describes the watchdog for the node's status. It returns nil if none is armed.
func (f *Feeder) Status() *status.Watchdog {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dog == nil {
		return nil
	}
	told := f.told
	return &told
}

// String returns the watchdog's name and timeout for the console.
func (f *Feeder) String() string {
	s := f.Status()
	switch {
	case s == nil:
		return "no watchdog"
	case s.Name == "":
		return fmt.Sprintf("a watchdog of %v", s.TimeoutS)
	}
	return fmt.Sprintf("%s of %v", s.Name, s.TimeoutS)
}
