// Package clock keeps the machine's time by NTP.
//
// It is a simple client, not a server's discipline: every few minutes it asks up to four servers, takes the median of
// the valid answers, and corrects the kernel's clock: a step if that is off by more than a second (boards without a
// battery start in the past), else a slew. A large step needs more than one answer: see believe.
package clock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/beevik/ntp"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// DefaultServers are asked if neither the configuration nor DHCP names one that answers: the public, vendor-neutral
// pool of ntppool.org.
func DefaultServers() []string {
	return []string{"0.pool.ntp.org", "1.pool.ntp.org", "2.pool.ntp.org", "3.pool.ntp.org"}
}

const (
	stepThreshold = time.Second
	queryTimeout  = 5 * time.Second
	maxServers    = 4
	firstRetry    = 2 * time.Second
	minInterval   = 64 * time.Second
	maxInterval   = 1024 * time.Second // ntpd's longest; kind to the pool

	// largeStep is more than a clock with a battery is off.
	largeStep = 5 * time.Minute
	// agreement is how far two answers that agree may be apart.
	agreement = 10 * time.Second
	// How long an answer must stay the same before the clock follows it: see believe. A machine that joins a cluster waits
	// for its time for a minute, and a time server that was just switched on may be wrong for some.
	repeatFirst = 20 * time.Second
	repeatLater = minInterval
	repeatBack  = 10 * time.Minute
)

// Options configure a Clock. Zero fields mean the real thing.
type Options struct {
	Servers []string // the configuration's: "host" or "host:port"
	// Offered returns the servers that DHCP names now. They count if there are no Servers. nil: none.
	Offered func(context.Context) []string
	Built   time.Time // of the running release: no earlier time can be right
	Kept    time.Time // the last one that the machine had when it was switched off; it may have been wrong
	Log     *slog.Logger
	// Adjust is adjtimex(2), for tests that must not touch the machine's clock.
	Adjust func(*unix.Timex) (int, error)
	// Synced, if set, is told when the clock becomes right, for the first time and after each outage. Nobody waits for
	// who does not listen.
	Synced chan<- struct{}
}

// Clock synchronises the kernel's clock.
type Clock struct {
	opt Options
	// doubted is an answer that the clock may follow if it stays the same, and since when it does. Only Run uses them.
	doubted sample
	since   time.Time

	refusals refusals

	mu       sync.Mutex
	state    status.Clock
	measured time.Time // when the offset in state was
}

// New returns a Clock that does nothing before Run.
func New(opt Options) *Clock {
	if opt.Offered == nil {
		opt.Offered = func(context.Context) []string { return nil }
	}
	if opt.Adjust == nil {
		opt.Adjust = unix.Adjtimex
	}
	return &Clock{opt: opt}
}

// Status returns the state of the synchronisation.
func (c *Clock) Status() status.Clock {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.state
	if s.Synchronized {
		s.AgeS = status.InSeconds(time.Since(c.measured))
	}
	return s
}

// Run synchronises until ctx ends. Servers that cannot be reached are asked again, ever less often.
func (c *Clock) Run(ctx context.Context) {
	wait := firstRetry
	for synced := false; ; {
		s, err := c.measure(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			err = c.correct(s, synced)
		}
		c.record(s, err)
		doubt := new(doubtError)
		switch {
		case errors.As(err, &doubt):
			wait = min(doubt.left, minInterval)
		case err != nil:
			wait = min(wait*2, maxInterval)
		case !synced:
			wait = minInterval
		default:
			wait = min(wait*4, maxInterval)
		}
		synced = synced || err == nil
		if retry.Pause(ctx, wait) != nil {
			return
		}
	}
}

// record keeps the outcome for Status and logs changes of it.
func (c *Clock) record(s sample, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := c.state
	next.Error = ""
	if err != nil {
		next.Error = err.Error()
		if c.state.Error == "" { // once per outage
			c.opt.Log.Warn("clock not synchronised", "error", err)
		}
	} else {
		c.measured = time.Now()
		next = status.Clock{Synchronized: true, Server: s.server, OffsetS: status.InSeconds(s.offset)}
		if !c.state.Synchronized || c.state.Error != "" {
			c.opt.Log.Info("clock synchronised", "server", s.server, "offset", s.offset)
			select {
			case c.opt.Synced <- struct{}{}:
			default:
			}
		}
	}
	c.state = next
}

// sample is one server's opinion.
type sample struct {
	server   string
	offset   time.Duration // to add to our clock
	err      time.Duration // the largest error of offset
	seconded bool          // another server agrees
}

func (s sample) agrees(other sample) bool { return (s.offset - other.offset).Abs() <= agreement }

// measure asks the configuration's servers. If it names none, measure asks those of DHCP, and if they don't answer, the
// public ones: many routers name themselves and keep no time.
func (c *Clock) measure(ctx context.Context) (sample, error) {
	if len(c.opt.Servers) > 0 {
		return c.ask(ctx, c.opt.Servers)
	}
	var offeredErr error
	if offered := c.opt.Offered(ctx); len(offered) > 0 {
		s, err := c.ask(ctx, offered)
		if err == nil {
			return s, nil
		}
		offeredErr = err
	}
	s, err := c.ask(ctx, DefaultServers())
	if err != nil {
		err = errors.Join(offeredErr, err)
	}
	return s, err
}

// ask asks the first servers at once and returns the median of the valid answers.
func (c *Clock) ask(ctx context.Context, servers []string) (sample, error) {
	servers = servers[:min(len(servers), maxServers)]
	type answer struct {
		s   sample
		err error
	}
	answers := make(chan answer, len(servers))
	for _, server := range servers {
		go func() {
			s, err := c.query(server)
			answers <- answer{s, err}
		}()
	}
	var good []sample
	var errs []error
	for range servers {
		select {
		case a := <-answers:
			if a.err != nil {
				errs = append(errs, a.err)
			} else {
				good = append(good, a.s)
			}
		case <-ctx.Done():
			return sample{}, ctx.Err()
		}
	}
	if len(good) == 0 && len(errs) > 1 { // they mostly fail alike, and the status has one line for it
		return sample{}, fmt.Errorf("all %d time servers fail, such as %w", len(errs), errs[0])
	}
	if len(good) == 0 {
		return sample{}, errors.Join(errs...)
	}
	return median(good), nil
}

func (c *Clock) query(server string) (sample, error) {
	var address string
	r, err := ntp.QueryWithOptions(server, ntp.QueryOptions{Timeout: queryTimeout, Dialer: func(_, remote string) (net.Conn, error) {
		conn, err := net.Dial("udp", remote)
		if err != nil {
			return nil, err
		}
		address = conn.RemoteAddr().String()
		if err := c.refusals.check(address); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return conn, nil
	}})
	if err == nil {
		err = cmp.Or(c.refusals.note(address, r.KissCode), r.Validate())
	}
	if err != nil {
		return sample{}, fmt.Errorf("ntp server %s: %w", server, err)
	}
	return sample{server: server, offset: r.ClockOffset, err: r.RootDistance}, nil
}

func median(s []sample) sample {
	slices.SortFunc(s, func(a, b sample) int { return int(min(1, max(-1, a.offset-b.offset))) })
	i := (len(s) - 1) / 2
	byLower := i > 0 && s[i].agrees(s[i-1])
	byHigher := i+1 < len(s) && s[i].agrees(s[i+1])
	s[i].seconded = byLower || byHigher
	return s[i]
}

// doubtError says that the clock does not follow an answer yet.
type doubtError struct {
	server string
	says   time.Time
	left   time.Duration // for which the answer must stay the same
}

func (d *doubtError) Error() string {
	return fmt.Sprintf("ntp server %s says %s: the clock follows if that stays so for %v", d.server, d.says.UTC().Format(time.DateTime), d.left.Round(time.Second))
}

// believe returns an error if the clock must not jump to the time of s, or not yet. The first answer after a start may move
// it by some minutes. Two answers that agree may move it further: those of two servers, or, because many shops have only
// one, of the same server after a while. Running pods don't like jumps, so later steps need the same answer again in any case.
//
// No answer moves the clock to before the release was built. The time that the machine kept is no such limit, because it
// may have been wrong: a machine that was once in the future would stay there. The same answer for repeatBack overrules it.
func (c *Clock) believe(s sample, synced bool) error {
	now := time.Now()
	to := now.Add(s.offset)
	if to.Before(c.opt.Built) {
		return fmt.Errorf("ntp server %s says %s, which was before this release was built: set that server's clock", s.server, to.UTC().Format(time.DateTime))
	}
	if c.since.IsZero() || !s.agrees(c.doubted) {
		c.doubted, c.since = s, now
	}
	var repeat time.Duration
	switch {
	case to.Before(c.opt.Kept):
		repeat = repeatBack
	case synced:
		repeat = repeatLater
	case s.offset.Abs() > largeStep && !s.seconded:
		repeat = repeatFirst
	}
	if left := repeat - now.Sub(c.since); left > 0 {
		return &doubtError{s.server, to, left}
	}
	return nil
}

// correct brings the clock to s. synced says that a server has set it before.
func (c *Clock) correct(s sample, synced bool) error {
	if s.offset.Abs() > stepThreshold {
		if err := c.believe(s, synced); err != nil {
			return err
		}
		// Relative, so that the time between measurement and call does not count.
		tx := unix.Timex{Modes: unix.ADJ_SETOFFSET, Time: unix.NsecToTimeval(s.offset.Nanoseconds())}
		if _, err := c.opt.Adjust(&tx); err != nil {
			return fmt.Errorf("step clock by %s: %w", s.offset, err)
		}
		c.opt.Log.Info("clock stepped", "server", s.server, "offset", s.offset)
	} else {
		var tx unix.Timex
		tx.Modes = unix.ADJ_OFFSET_SINGLESHOT
		setOffset(&tx, s.offset)
		if _, err := c.opt.Adjust(&tx); err != nil {
			return fmt.Errorf("slew clock by %s: %w", s.offset, err)
		}
	}
	c.since = time.Time{}
	return c.vouch(s)
}

// vouch clears the kernel's "unsynchronised" flag, with which it also writes the hardware clock every 11 minutes.
func (c *Clock) vouch(s sample) error {
	var tx unix.Timex
	tx.Modes = unix.ADJ_STATUS | unix.ADJ_MAXERROR | unix.ADJ_ESTERROR
	tx.Status = unix.STA_PLL
	setErrors(&tx, s.err)
	if _, err := c.opt.Adjust(&tx); err != nil {
		return fmt.Errorf("mark clock synchronised: %w", err)
	}
	return nil
}
