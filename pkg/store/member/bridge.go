package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// stallLimit is how long a peer may take no bytes. dqlite keeps sending new entries to a follower that answered once, and
	// keeps all of them in memory until a write fails (PROGRESS__PIPELINE).
	stallLimit = 5 * time.Second
	// dialLimit bounds an attempt to connect, for the same reason. retryDelay is the pause after a failed attempt. See
	// [bridges.dial].
	dialLimit  = 3 * time.Second
	retryDelay = 250 * time.Millisecond
)

// bridges copies bytes between dqlite, which needs sockets with file descriptors, and connections of any kind.
type bridges struct {
	ctx    context.Context // Ends with close.
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu     sync.Mutex
	closed bool
	failed map[uint64]time.Time // When the last attempt to reach a peer failed.
}

func newBridges() *bridges {
	b := &bridges{failed: map[uint64]time.Time{}}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// run calls f in a goroutine that close waits for. After close it returns false and does not call f.
func (b *bridges) run(f func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.tasks.Go(f)
	return true
}

// dial returns a socket at once, and connects it to the peer in the background. If that fails, the socket closes.
//
// dqlite dials in libuv's thread pool, which also writes to the disk, and go-dqlite dials under a lock for the whole process. So a
// peer that does not answer would keep dqlite from the other peers for the length of each attempt. What dqlite writes meanwhile
// waits in the socket, or is lost with it, which raft tolerates. dqlite notices a closed socket when it sends the next time, and
// then dials again without a pause. retryDelay is that pause.
func (b *bridges) dial(id uint64, dial DialFunc) (net.Conn, error) {
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", Name(id), err)
	}
	running := b.run(func() {
		defer ours.Close()
		peer, err := b.connect(id, dial)
		if err != nil {
			return
		}
		b.carry(peer, ours)
	})
	if !running {
		return nil, errors.Join(fmt.Errorf("dial %s: %w", Name(id), net.ErrClosed), ours.Close(), theirs.Close())
	}
	return theirs, nil
}

// connect makes one attempt, but not sooner than retryDelay after a failed one.
func (b *bridges) connect(id uint64, dial DialFunc) (net.Conn, error) {
	b.mu.Lock()
	wait := time.Until(b.failed[id].Add(retryDelay))
	b.mu.Unlock()
	ctx, cancel := context.WithTimeout(b.ctx, max(wait, 0)+dialLimit)
	defer cancel()
	if err := retry.Pause(ctx, wait); err != nil {
		return nil, err
	}
	conn, err := dial(ctx, id)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.failed[id] = time.Now()
		return nil, err
	}
	delete(b.failed, id)
	return conn, nil
}

// carry copies bytes until one side ends or takes no bytes for stallLimit, or until close. Then it closes both sides. Raft sends its
// messages one way. What comes back only tests the connection, and is dropped.
func (b *bridges) carry(to, from net.Conn) {
	closeBoth := sync.OnceFunc(func() {
		_ = to.Close() // How a connection ended is told by what ended it.
		_ = from.Close()
	})
	defer closeBoth()
	defer context.AfterFunc(b.ctx, closeBoth)()
	var back sync.WaitGroup
	back.Go(func() {
		defer closeBoth()
		_, _ = io.Copy(io.Discard, to)
	})
	_ = copyStalling(to, from)
	closeBoth()
	back.Wait()
}

// copyStalling copies until an error or the end, and gives up when a write
// takes longer than stallLimit.
func copyStalling(to, from net.Conn) error {
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			if err := to.SetWriteDeadline(time.Now().Add(stallLimit)); err != nil {
				return err
			}
			if _, err := to.Write(buf[:n]); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// close ends all bridges and waits for them.
func (b *bridges) close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.cancel()
	b.tasks.Wait()
}

// socketPair returns the two ends of a unix socket that has no name: a
// connection, and one for go-dqlite.
func socketPair() (ours, theirs net.Conn, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("socketpair: %w", err)
	}
	f := os.NewFile(uintptr(fds[0]), "socketpair")
	ours, err = net.FileConn(f) // Has a copy of the descriptor.
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, nil, errors.Join(err, unix.Close(fds[1]))
	}
	return ours, handedOver{osFile: os.NewFile(uintptr(fds[1]), "socketpair")}, nil
}

type osFile = os.File

// handedOver is a connection for go-dqlite, which calls File, copies the file's descriptor and calls Close. The File of a
// net.UnixConn is another copy, which go-dqlite leaves to the garbage collector. The other side would then see the end only
// minutes later.
type handedOver struct{ *osFile }

func (h handedOver) File() (*os.File, error) { return h.osFile, nil }
func (h handedOver) LocalAddr() net.Addr     { return &net.UnixAddr{Net: "unix"} }
func (h handedOver) RemoteAddr() net.Addr    { return &net.UnixAddr{Net: "unix"} }
