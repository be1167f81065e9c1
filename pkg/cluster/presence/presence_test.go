package presence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// signs are the signs of life that a machine gives.
type signs struct{ tunnel, ping, lease bool }

var (
	alive = signs{true, true, true}
	dead  = signs{}
)

// shop is a monitor, and machines whose names are one letter.
type shop struct {
	*Monitor
	t *testing.T

	lock    sync.Mutex
	signs   map[string]signs
	pingErr error
}

func newShop(t *testing.T, names string) *shop {
	s := &shop{t: t, signs: map[string]signs{}}
	s.set(names, alive)
	s.Monitor = New(Options{
		Others: func() []string { return slices.Sorted(maps.Keys(s.now())) }, Ping: s.ping, Log: slog.New(slog.DiscardHandler),
		Addresses: func(node string) []netip.Addr { return []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, node[0]})} },
	})
	return s
}

func (s *shop) start() *shop {
	every := func(interval time.Duration, do func(node string, gives signs)) {
		for retry.Pause(s.t.Context(), interval) == nil {
			for node, gives := range s.now() {
				do(node, gives)
			}
		}
	}
	go every(4500*time.Millisecond, func(node string, gives signs) {
		if gives.tunnel {
			s.Heard(node)
		}
	})
	go every(10*time.Second, func(node string, gives signs) {
		if gives.lease {
			s.Renewed(node, node, time.Now().Add(-time.Hour))
		}
	})
	go func() { _ = s.Run(s.t.Context()) }() // it returns no error
	return s
}

func (s *shop) now() map[string]signs {
	s.lock.Lock()
	defer s.lock.Unlock()
	return maps.Clone(s.signs)
}

func (s *shop) set(names string, to signs) {
	s.lock.Lock()
	defer s.lock.Unlock()
	for _, name := range names {
		s.signs[string(name)] = to
	}
}

func (s *shop) ping(ctx context.Context, addresses []netip.Addr, wait time.Duration) (map[netip.Addr]bool, error) {
	answered := map[netip.Addr]bool{}
	for _, a := range addresses {
		if s.now()[string(rune(a.As4()[3]))].ping {
			answered[a] = true
		}
	}
	if len(answered) < len(addresses) {
		_ = retry.Pause(ctx, wait) // as the real one
	}
	return answered, s.pingErr
}

// after checks the losses after a time.
func (s *shop) after(d time.Duration, want string) {
	s.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	losses, _ := s.Losses()
	var got []string
	for _, l := range losses {
		got = append(got, fmt.Sprint(l.Node, ":", l.Kind))
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("the losses are %q; want %q", got, want)
	}
}

// staysQuiet checks that no machine counts as gone for two minutes.
func (s *shop) staysQuiet() {
	s.t.Helper()
	s.after(0, "")
	_, changed := s.Losses()
	select {
	case <-changed:
		s.after(0, "")
	case <-time.After(2 * time.Minute):
	}
}

func TestMonitor(t *testing.T) {
	for name, story := range map[string]func(*shop){
		"one dies and returns": func(s *shop) {
			s.set("a", dead)
			s.after(7*time.Second, "a:failure")
			if !s.Gone("a") || s.Gone("b") || s.Gone("z") {
				s.t.Error("Gone disagrees with Losses")
			}
			s.set("a", signs{ping: true})
			s.after(2*time.Second, "")
		},
		"its processes stand still": func(s *shop) { s.set("a", signs{ping: true}); s.staysQuiet() },
		"it is behind a NAT":        func(s *shop) { s.set("a", signs{tunnel: true, lease: true}); s.staysQuiet() },
		"it reaches only another server": func(s *shop) {
			s.set("a", signs{lease: true})
			time.Sleep(20 * time.Second)
			s.staysQuiet()
			s.set("a", dead)
			s.after(50*time.Second, "a:failure")
		},
		"a circuit with few machines fails": func(s *shop) { s.set("ab", dead); s.after(7*time.Second, "a:failure b:failure") },
		"most lose power one by one, and return so": func(s *shop) {
			s.set("a", dead)
			s.after(15*time.Second, "a:failure")
			s.set("bc", dead)
			s.after(7*time.Second, "a:outage b:outage c:outage")
			s.set("bc", alive)
			s.after(time.Minute, "a:outage")
		},
		"the own cable is cut": func(s *shop) {
			s.set("abcd", dead)
			s.after(7*time.Second, "a:isolation b:isolation c:isolation d:isolation")
			s.set("abc", alive)
			s.after(time.Minute, "d:isolation")
		},
		"the last one dies at night": func(s *shop) {
			s.set("abc", dead)
			time.Sleep(time.Hour)
			s.set("d", dead)
			s.after(7*time.Second, "a:outage b:outage c:outage d:failure")
		},
		"a dead one is removed": func(s *shop) {
			s.set("a", dead)
			s.after(7*time.Second, "a:failure")
			s.lock.Lock()
			delete(s.signs, "a")
			s.lock.Unlock()
			s.after(2*time.Second, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			for offset := time.Duration(0); offset < 10*time.Second; offset += 700 * time.Millisecond { // the signs have their rhythms
				synctest.Test(t, func(t *testing.T) {
					s := newShop(t, "abcd").start()
					s.after(time.Minute+offset, "")
					story(s)
				})
			}
		})
	}
}

func TestMachineThatIsLateAfterACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, "ab")
		s.set("a", dead)
		s.start().after(19*time.Second, "")
		s.after(3*time.Second, "a:outage")
	})
}

func TestWithoutPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, "ab")
		s.set("a", dead)
		s.pingErr = errors.New("operation not permitted")
		s.start().staysQuiet()
	})
}
