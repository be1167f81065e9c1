package initctl

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
)

// Handler carries out the requests. Its methods are called concurrently and must return soon. Reboot and PowerOff
// only begin the shutdown.
type Handler interface {
	Status() status.Status
	Start(process string) error
	Stop(process string) error
	Restart(process string) error
	Reboot() error
	PowerOff() error
	// Reload begins to apply the configuration; see Request.Try.
	Reload(try time.Duration) error
	// Announce prints "cairn: <text>" on the console. If mark is not "", it also adds the time to the status's
	// timeline, once per name and boot.
	Announce(text, mark string)
}

// Confirmer is a Handler on a machine with slots.
type Confirmer interface {
	// Confirm ends the deadline of a trial if the slot state on the disk says that the running slot is confirmed.
	// Otherwise it returns an error. If nothing is on trial, it does nothing. It reads the disk, which may take some
	// seconds.
	Confirm() error
}

var errNoSlots = errors.New("confirm: this node has no slots")

// Server answers clients on a unix socket.
type Server struct {
	ln   *net.UnixListener
	h    Handler
	logf func(format string, args ...any)
	uid  uint32        // the only user it answers
	slot chan struct{} // limits the open connections
}

const (
	maxClients = 16
	ioTimeout  = 5 * time.Second
)

// Listen opens the socket at path. The server answers only processes of its own user, which is root for init.
func Listen(path string, h Handler, logf func(format string, args ...any)) (*Server, error) {
	ln, err := rootsocket.Listen(path)
	if err != nil {
		return nil, err
	}
	return &Server{ln: ln, h: h, logf: logf, uid: uint32(os.Geteuid()), slot: make(chan struct{}, maxClients)}, nil
}

// Serve answers until ctx ends, then waits for the open requests.
func (s *Server) Serve(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.ln.Close() })()
	defer s.ln.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		conn, err := s.ln.AcceptUnix()
		if ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return nil
		}
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return fmt.Errorf("accept on control socket: %w", err)
			}
			s.logf("control socket: accept: %v", err)
			if retry.Pause(ctx, time.Second) != nil { // probably out of file descriptors
				return nil
			}
			continue
		}
		select {
		case s.slot <- struct{}{}:
		case <-ctx.Done():
			conn.Close()
			return nil
		}
		wg.Go(func() {
			defer func() { <-s.slot }()
			s.serve(conn)
		})
	}
}

// serve answers one connection. No request may end PID 1.
func (s *Server) serve(conn *net.UnixConn) {
	defer conn.Close()
	defer func() {
		if v := recover(); v != nil {
			s.logf("control socket: panic: %v\n%s", v, debug.Stack())
		}
	}()
	if err := conn.SetDeadline(time.Now().Add(ioTimeout)); err != nil {
		s.logf("control socket: deadline: %v", err)
		return
	}
	res, err := s.answer(conn)
	if err != nil {
		res = response{Error: err.Error()}
	}
	data, err := json.Marshal(res)
	if err != nil {
		s.logf("control socket: encode: %v", err)
		return
	}
	if _, err := conn.Write(append(data, '\n')); err != nil && !errors.Is(err, unix.EPIPE) {
		s.logf("control socket: answer: %v", err)
	}
}

func (s *Server) answer(conn *net.UnixConn) (response, error) {
	if err := s.authorize(conn); err != nil {
		return response{}, err
	}
	line, err := bufio.NewReader(io.LimitReader(conn, maxRequest+1)).ReadBytes('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return response{}, fmt.Errorf("read request: %w", err)
	}
	req, err := ParseRequest(line)
	if err != nil {
		return response{}, err
	}
	return s.perform(req)
}

func (s *Server) perform(req Request) (response, error) {
	switch req.Verb {
	case VerbStatus:
		st := s.h.Status()
		return response{Status: &st}, nil
	case VerbStart:
		return response{}, s.h.Start(req.Process)
	case VerbStop:
		return response{}, s.h.Stop(req.Process)
	case VerbRestart:
		return response{}, s.h.Restart(req.Process)
	case VerbReboot:
		return response{}, s.h.Reboot()
	case VerbPowerOff:
		return response{}, s.h.PowerOff()
	case VerbReload:
		return response{}, s.h.Reload(req.Try)
	case VerbAnnounce:
		s.h.Announce(req.Text, req.Mark)
		return response{}, nil
	case VerbConfirm:
		if c, ok := s.h.(Confirmer); ok {
			return response{}, c.Confirm()
		}
		return response{}, errNoSlots
	default:
		return response{}, fmt.Errorf("%w: unknown verb %q", ErrRequest, req.Verb)
	}
}

// authorize checks the peer's user. File modes are not enough: somebody may bind-mount the socket into a pod.
func (s *Server) authorize(conn *net.UnixConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return fmt.Errorf("peer credentials: %w", err)
	}
	var cred *unix.Ucred
	var credErr error
	err = raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := errors.Join(err, credErr); err != nil {
		return fmt.Errorf("peer credentials: %w", err)
	}
	if cred.Uid != s.uid {
		return fmt.Errorf("permission denied: user %d is not served", cred.Uid)
	}
	return nil
}
