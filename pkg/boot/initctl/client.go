package initctl

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

// Client talks to the init that listens at Path. Each call opens its own connection.
type Client struct {
	Path string
}

// RemoteError is an error that init answered.
type RemoteError struct{ Text string }

func (e *RemoteError) Error() string { return "init: " + e.Text }

// Status returns what init knows about the node.
func (c Client) Status(ctx context.Context) (status.Status, error) {
	res, err := c.call(ctx, Request{Verb: VerbStatus})
	if err != nil {
		return status.Status{}, err
	}
	if res.Status == nil {
		return status.Status{}, errors.New("init: answer without a status")
	}
	return *res.Status, nil
}

// Do sends a request and returns nil if init carried it out.
//
// A shutdown begins at once, and may stop the caller or the machine before the answer is read. Neither is an error:
// ctx cancels such a request only until the connection is open, and Do then waits for at most 10 seconds.
func (c Client) Do(ctx context.Context, req Request) error {
	_, err := c.call(ctx, req)
	if req.Verb.ShutsDown() && HungUp(err) {
		return nil
	}
	return err
}

// HungUp reports whether the other side took the request and closed the connection without an answer. For a request
// to reboot that is a success: the machine may go down before it answers.
func HungUp(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET) }

func (c Client) call(ctx context.Context, req Request) (response, error) {
	if err := req.check(); err != nil {
		return response{}, err
	}
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", c.Path)
	if err != nil {
		return response{}, fmt.Errorf("connect to init: %w", err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(2 * ioTimeout)); err != nil {
		return response{}, fmt.Errorf("connect to init: %w", err)
	}
	if !req.Verb.ShutsDown() {
		defer context.AfterFunc(ctx, func() { conn.Close() })()
	}
	res, err := exchange(conn, req)
	if errors.Is(err, net.ErrClosed) { // by the end of ctx
		return response{}, fmt.Errorf("answer of init to %s: %w", req.Verb, ctx.Err())
	}
	return res, err
}

// exchange sends a request and reads the answer.
func exchange(conn net.Conn, req Request) (response, error) {
	data, err := json.Marshal(req)
	if err != nil {
		return response{}, fmt.Errorf("encode request: %w", err)
	}
	if _, err := conn.Write(append(data, '\n')); err != nil {
		return response{}, fmt.Errorf("send %s to init: %w", req.Verb, err)
	}
	line, err := bufio.NewReader(io.LimitReader(conn, maxResponse)).ReadBytes('\n')
	if err != nil {
		return response{}, fmt.Errorf("answer of init to %s: %w", req.Verb, err)
	}
	var res response
	if err := json.Unmarshal(line, &res); err != nil {
		return response{}, fmt.Errorf("answer of init to %s: %w", req.Verb, err)
	}
	if res.Error != "" {
		return response{}, &RemoteError{Text: res.Error}
	}
	return res, nil
}
