// Package logind tells the kubelet that the machine goes down, and waits until it has ended its pods.
//
// The kubelet learns that from systemd-logind, by D-Bus. Cairn has neither. So the node's process serves the few calls of both that the
// kubelet makes. The kubelet takes a lock when it starts, and is sent the signal PrepareForShutdown. It then ends the pods, critical
// ones last, and closes the lock.
//
// Init uses the same socket: it writes a line, reads how many seconds the pods may take, and then waits for the end of the connection.
package logind

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
)

const (
	manager  = "org.freedesktop.login1.Manager"
	object   = dbus.ObjectPath("/org/freedesktop/login1")
	busError = "org.freedesktop.DBus.Error.UnknownMethod"
)

// Server answers one kubelet, and init.
type Server struct {
	// BeforeShutdown is called before the kubelet learns of a shutdown. It may be nil. Set it before Serve.
	BeforeShutdown func()

	listener *net.UnixListener
	period   time.Duration
	log      *slog.Logger

	mu      sync.Mutex    // guards what follows
	kubelet *net.UnixConn // that waits for the signal; nil: none
	lock    *os.File      // ends when the kubelet closes its side; nil: none
}

// Listen opens the socket at path and makes it this process's system bus. Period is how long the kubelet may take to end its pods.
func Listen(path string, period time.Duration, log *slog.Logger) (*Server, error) {
	l, err := rootsocket.Listen(path)
	if err != nil {
		return nil, err
	}
	if err := os.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+path); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return &Server{listener: l, period: period, log: log}, nil
}

// Serve answers until ctx ends.
func (s *Server) Serve(ctx context.Context) {
	defer context.AfterFunc(ctx, func() { s.listener.Close() })()
	for {
		conn, err := s.listener.AcceptUnix()
		if err != nil {
			if ctx.Err() == nil {
				s.log.Error("pods will not end in order when the machine goes down", "error", err)
			}
			return
		}
		go func() {
			defer conn.Close()
			if err := s.serve(conn); err != nil && !errors.Is(err, io.EOF) && ctx.Err() == nil {
				s.log.Warn("connection about a shutdown of the machine", "error", err)
			}
		}()
	}
}

// serve answers one connection. Those of D-Bus begin with a zero byte.
func (s *Server) serve(conn *net.UnixConn) error {
	r := bufio.NewReader(conn)
	first, err := r.ReadByte()
	if err != nil {
		return err
	}
	if first != 0 {
		return s.shutdown(conn)
	}
	if err := authenticate(r, conn); err != nil {
		return err
	}
	for {
		call, err := dbus.DecodeMessage(r)
		if err != nil {
			return err
		}
		if err := s.answer(conn, call); err != nil {
			return err
		}
	}
}

// shutdown sends the kubelet the signal, and returns when the kubelet has closed its lock. Without a kubelet it returns at once.
func (s *Server) shutdown(conn io.Writer) error {
	if _, err := fmt.Fprintln(conn, int(s.period.Seconds())); err != nil {
		return err
	}
	if s.BeforeShutdown != nil {
		s.BeforeShutdown()
	}
	s.mu.Lock()
	kubelet, lock := s.kubelet, s.lock
	s.mu.Unlock()
	if kubelet == nil || lock == nil {
		return nil
	}
	s.log.Info("the machine goes down: the kubelet ends the pods", "limit", s.period)
	signal := message(dbus.TypeSignal, true)
	signal.Headers[dbus.FieldPath] = dbus.MakeVariant(object)
	signal.Headers[dbus.FieldInterface] = dbus.MakeVariant(manager)
	signal.Headers[dbus.FieldMember] = dbus.MakeVariant("PrepareForShutdown")
	if err := send(kubelet, signal); err != nil {
		return fmt.Errorf("tell the kubelet: %w", err)
	}
	_, err := io.Copy(io.Discard, lock)
	return err
}

// authenticate lets every client in: the socket's mode admits only root.
func authenticate(r *bufio.Reader, w io.Writer) error {
	answers := map[string]string{
		"AUTH": "REJECTED EXTERNAL", "AUTH EXTERNAL": "OK 0123456789abcdef0123456789abcdef", "NEGOTIATE_UNIX_FD": "AGREE_UNIX_FD",
	}
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return err
		}
		line = strings.TrimSpace(line)
		if line == "BEGIN" {
			return nil
		}
		answer, ok := answers[line]
		if !ok {
			answer = "ERROR"
		}
		if _, err := io.WriteString(w, answer+"\r\n"); err != nil {
			return err
		}
	}
}

// answer answers a call of the kubelet.
func (s *Server) answer(conn *net.UnixConn, call *dbus.Message) error {
	var reply *dbus.Message
	switch member, _ := call.Headers[dbus.FieldMember].Value().(string); member {
	case "Hello":
		reply = message(dbus.TypeMethodReply, ":1.1")
	case "Get": // InhibitDelayMaxUSec, the only property
		reply = message(dbus.TypeMethodReply, dbus.MakeVariant(uint64(s.period.Microseconds())))
	case "AddMatch": // PrepareForShutdown, the only signal
		s.mu.Lock()
		s.kubelet = conn
		s.mu.Unlock()
		reply = message(dbus.TypeMethodReply)
	case "Inhibit":
		ours, theirs, err := os.Pipe()
		if err != nil {
			return err
		}
		defer theirs.Close()
		s.mu.Lock()
		old := s.lock
		s.lock = ours
		s.mu.Unlock()
		old.Close() // does nothing to nil
		reply = message(dbus.TypeMethodReply, dbus.UnixFD(theirs.Fd()))
		reply.Headers[dbus.FieldUnixFDs] = dbus.MakeVariant(uint32(1))
	default:
		reply = message(dbus.TypeError, "no such method: "+member)
		reply.Headers[dbus.FieldErrorName] = dbus.MakeVariant(busError)
	}
	reply.Headers[dbus.FieldReplySerial] = dbus.MakeVariant(call.Serial())
	return send(conn, reply)
}

func message(kind dbus.Type, body ...any) *dbus.Message {
	m := &dbus.Message{Type: kind, Headers: map[dbus.HeaderField]dbus.Variant{}, Body: body}
	if len(body) > 0 {
		m.Headers[dbus.FieldSignature] = dbus.MakeVariant(dbus.SignatureOf(body...))
	}
	return m
}

// send writes m, with the files that it has.
func send(conn *net.UnixConn, m *dbus.Message) error {
	var data bytes.Buffer
	files, err := m.EncodeToWithFDs(&data, binary.LittleEndian)
	if err != nil {
		return err
	}
	var rights []byte
	if len(files) > 0 {
		rights = syscall.UnixRights(files...)
	}
	_, _, err = conn.WriteMsgUnix(data.Bytes(), rights, nil)
	return err
}
