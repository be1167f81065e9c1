package clock

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// server answers NTP (RFC 5905) on a local port with a clock that is off by the given time.
func server(t *testing.T, off time.Duration) string {
	t.Helper()
	return serverThat(t, off, func([]byte) {})
}

// serverThat is a server that changes each answer before it sends it.
func serverThat(t *testing.T, off time.Duration, change func(answer []byte)) string {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go func() {
		buf := make([]byte, 512)
		for {
			n, peer, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			if n < 48 {
				continue
			}
			now := time.Now().Add(off)
			res := make([]byte, 48)
			res[0], res[1], res[2], res[3] = 0x24, 2, 6, 0xec // version 4, server, stratum 2
			copy(res[12:16], []byte{192, 0, 2, 1})
			stamp(res[16:24], now.Add(-time.Minute))
			copy(res[24:32], buf[40:48]) // originate = the client's transmit
			stamp(res[32:40], now)
			stamp(res[40:48], now)
			change(res)
			if _, err := conn.WriteTo(res, peer); err != nil {
				return
			}
		}
	}()
	return conn.LocalAddr().String()
}

func stamp(b []byte, t time.Time) {
	const to1970 = 2208988800
	binary.BigEndian.PutUint32(b, uint32(t.Unix()+to1970))
	binary.BigEndian.PutUint32(b[4:], uint32((uint64(t.Nanosecond())<<32)/1e9))
}

// kernel stands in for adjtimex.
type kernel struct {
	mu    sync.Mutex
	calls []unix.Timex
}

func (k *kernel) adjust(tx *unix.Timex) (int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.calls = append(k.calls, *tx)
	return 0, nil
}

func newTestClock(t *testing.T, servers ...string) (*Clock, *kernel) {
	k := &kernel{}
	return New(Options{Servers: servers, Log: slog.New(slog.DiscardHandler), Adjust: k.adjust}), k
}

func TestMeasureTakesTheMedian(t *testing.T) {
	c, _ := newTestClock(t, server(t, 10*time.Second), server(t, time.Hour), server(t, 11*time.Second), "127.0.0.1:1")
	s, err := c.measure(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if d := s.offset - 11*time.Second; d.Abs() > 500*time.Millisecond || !s.seconded {
		t.Errorf("offset %s, seconded: %v; want the middle one, 11s, which another seconds", s.offset, s.seconded)
	}
}

func TestMeasureWithoutServer(t *testing.T) {
	c, _ := newTestClock(t, "127.0.0.1:1")
	if s, err := c.measure(t.Context()); err == nil {
		t.Errorf("measure() = %+v; want an error", s)
	}
}

func TestKissOfDeath(t *testing.T) {
	for code, want := range map[string]int32{"DENY": 1, "RSTR": 1, "RATE": 1, "INIT": 3} {
		var asked atomic.Int32
		c, _ := newTestClock(t, server(t, 0), serverThat(t, 0, func(answer []byte) {
			asked.Add(1)
			answer[0], answer[1] = 0xe4, 0 // not synchronised, no stratum
			copy(answer[12:16], code)
		}))
		for range 3 {
			if _, err := c.measure(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if asked.Load() != want {
			t.Errorf("a server that says %s was asked %d times; want %d", code, asked.Load(), want)
		}
	}
}

func TestOnlyRateLimitsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusals
		if r.note("a", "RATE") == nil || r.note("b", "DENY") == nil {
			t.Error("a kiss-o'-death is no error")
		}
		time.Sleep(maxInterval)
		if a, b := r.check("a"), r.check("b"); a != nil || b == nil {
			t.Errorf("later, RATE gives %v and DENY gives %v; want only DENY to last", a, b)
		}
	})
}

func TestFailuresFitOneLine(t *testing.T) {
	c, _ := newTestClock(t, "127.0.0.1:1", "127.0.0.1:2")
	_, err := c.measure(t.Context())
	if got := fmt.Sprint(err); !strings.HasPrefix(got, "all 2 time servers fail") || strings.Count(got, "ntp server") != 1 {
		t.Errorf("measure() fails with %q; want the number of servers and one cause", got)
	}
}

// TestServersOfDHCP are asked if the configuration names none.
func TestServersOfDHCP(t *testing.T) {
	configured, offered := server(t, time.Hour), server(t, time.Minute)
	for _, servers := range [][]string{nil, {configured}} {
		want := offered
		if servers != nil {
			want = configured
		}
		c, _ := newTestClock(t, servers...)
		c.opt.Offered = func(context.Context) []string { return []string{offered} }
		if s, err := c.measure(t.Context()); err != nil || s.server != want {
			t.Errorf("with the servers %q, %+v answers, %v; want %s", servers, s, err, want)
		}
	}
}

// TestSteps lets servers answer one after the other, and looks when the clock follows.
func TestSteps(t *testing.T) {
	type answer struct {
		offset time.Duration
		after  time.Duration // since the answer before
		steps  bool
	}
	const year = 365 * 24 * time.Hour
	tests := []struct {
		name     string
		synced   bool
		seconded bool
		answers  []answer
	}{
		{name: "some minutes at the start", answers: []answer{{3 * time.Minute, 0, true}}},
		{name: "two servers agree", seconded: true, answers: []answer{{year, 0, true}}},
		{name: "a single server", answers: []answer{{year, 0, false}, {year + time.Second, repeatFirst, true}}},
		{name: "a single server that corrects itself", answers: []answer{{year, 0, false}, {time.Hour, repeatFirst, false}, {time.Hour, repeatFirst, true}}},
		{name: "while pods run", synced: true, seconded: true, answers: []answer{{time.Minute, 0, false}, {time.Minute, repeatLater, true}}},
		{name: "to before the release was built", seconded: true, answers: []answer{{-2 * year, 0, false}, {-2 * year, year, false}}},
		{
			name: "to before the machine ran last", seconded: true,
			answers: []answer{{-time.Hour, 0, false}, {-time.Hour, repeatBack / 2, false}, {-time.Hour, repeatBack / 2, true}},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, k := newTestClock(t)
				c.opt.Built, c.opt.Kept = time.Now().Add(-year), time.Now().Add(-time.Minute)
				for i, a := range tt.answers {
					time.Sleep(a.after)
					err := c.correct(sample{offset: a.offset, seconded: tt.seconded}, tt.synced)
					if stepped := len(k.calls) > 0 && k.calls[0].Modes == unix.ADJ_SETOFFSET; stepped != a.steps || stepped != (err == nil) {
						t.Errorf("answer %d: the clock stepped: %v, %v; want %v", i, stepped, err, a.steps)
					}
				}
			})
		})
	}
}

// TestCorrect: unix.NsecToTimeval rounds up to the next microsecond.
func TestCorrect(t *testing.T) {
	tests := []struct {
		name   string
		offset time.Duration
		mode   uint32 // of the first call
		tv     unix.Timeval
	}{
		{name: "ahead", offset: 3500 * time.Millisecond, mode: unix.ADJ_SETOFFSET, tv: unix.Timeval{Sec: 3, Usec: 500_000}},
		{name: "behind", offset: -1500 * time.Millisecond, mode: unix.ADJ_SETOFFSET, tv: unix.Timeval{Sec: -2, Usec: 500_001}},
		{name: "small", offset: 40 * time.Millisecond, mode: unix.ADJ_OFFSET_SINGLESHOT},
		{name: "small and behind", offset: -time.Second, mode: unix.ADJ_OFFSET_SINGLESHOT},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, k := newTestClock(t)
			if err := c.correct(sample{offset: tt.offset, err: 20 * time.Millisecond}, false); err != nil {
				t.Fatal(err)
			}
			if len(k.calls) != 2 || k.calls[0].Modes != tt.mode || k.calls[0].Time != tt.tv {
				t.Fatalf("calls %+v; want mode %#x with %+v first", k.calls, tt.mode, tt.tv)
			}
			if want := tt.offset.Microseconds(); tt.mode == unix.ADJ_OFFSET_SINGLESHOT && int64(k.calls[0].Offset) != want {
				t.Errorf("slewed by %d µs; want %d", k.calls[0].Offset, want)
			}
			if last := k.calls[1]; last.Modes&unix.ADJ_STATUS == 0 || last.Status&unix.STA_UNSYNC != 0 || last.Maxerror != 20_000 {
				t.Errorf("the kernel was not told that the clock is right: %+v", last)
			}
		})
	}
}

func TestRunSynchronises(t *testing.T) {
	c, k := newTestClock(t, server(t, time.Minute))
	synced := make(chan struct{}, 1)
	c.opt.Synced = synced
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	wg.Go(func() { c.Run(ctx) })
	for deadline := time.Now().Add(20 * time.Second); !c.Status().Synchronized && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	cancel()
	wg.Wait()
	if st := c.Status(); !st.Synchronized || st.OffsetS < 59 || st.OffsetS > 61 {
		t.Errorf("Status() = %+v", st)
	}
	if len(k.calls) == 0 || k.calls[0].Modes != unix.ADJ_SETOFFSET {
		t.Errorf("calls %+v; want a step", k.calls)
	}
	if len(synced) != 1 {
		t.Error("nobody was told that the clock is right")
	}
}
