// Package socketapi is a client of an API that speaks JSON over HTTP/1.1 on a socket. The body of an answer that is not a success
// is an object with the key "error". The package links net/http, so PID 1 must not import it.
package socketapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"
)

const dialTimeout = 5 * time.Second

// Down reports whether nobody listens on a socket. Then the caller may ask somebody else.
func Down(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
}

// TimedOut reports whether an answer did not come in time.
func TimedOut(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// Dialer opens a connection to the server.
type Dialer func(ctx context.Context) (net.Conn, error)

// Unix returns a Dialer for the unix socket at path.
func Unix(path string) Dialer {
	d := net.Dialer{Timeout: dialTimeout}
	return func(ctx context.Context) (net.Conn, error) { return d.DialContext(ctx, "unix", path) }
}

// Options configure a Client. Name, Dial and MaxAnswer are required.
type Options struct {
	Name      string // of the server in errors, such as "the store"
	Dial      Dialer
	MaxAnswer int64 // bounds a body that the client reads into memory, in bytes
	// KeepAlive keeps one idle connection for a minute, or until Close. Without it the client connects for each request.
	KeepAlive bool
	// HeaderTimeout is how long the server may take to begin its answer. With 0 only the context ends the wait.
	HeaderTimeout time.Duration
	// SetHeader, unless it is nil, adds to the header of each request.
	SetHeader func(http.Header)
}

// Client sends requests to one server. It may be used concurrently.
type Client struct {
	o    Options
	http *http.Client
}

// New returns a Client. It does not connect yet.
func New(o Options) *Client {
	return &Client{o: o, http: &http.Client{Transport: &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return o.Dial(ctx) },
		DisableKeepAlives: !o.KeepAlive, MaxIdleConnsPerHost: 1, IdleConnTimeout: time.Minute,
		ResponseHeaderTimeout: o.HeaderTimeout, DisableCompression: true,
	}}}
}

// Close ends idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Error is an answer that is not a success.
type Error struct {
	Code int    // the HTTP status code
	Text string // what the server says, or else the request and the status
	Body []byte // for an API whose errors have further keys
}

func (e *Error) Error() string { return e.Text }

// Do sends in as JSON and decodes the answer into out. Both may be nil. The path is escaped, and may have a query. Do returns an
// *Error for an answer that is not a success.
func (c *Client) Do(ctx context.Context, method, path string, in, out any) error {
	data, err := c.Read(ctx, method, path, in)
	if err != nil || out == nil {
		return err
	}
	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("answer to %s %s: %w", method, path, err)
	}
	return nil
}

// Read is like Do, but returns the body of the answer as it is.
func (c *Client) Read(ctx context.Context, method, path string, in any) ([]byte, error) {
	body, err := c.Open(ctx, method, path, in)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, c.o.MaxAnswer))
	if err != nil {
		return nil, fmt.Errorf("ask %s: %s %s: %w", c.o.Name, method, path, err)
	}
	return data, nil
}

// Open is like Do, but returns the body of the answer as a stream of any length. The caller must close it.
func (c *Client) Open(ctx context.Context, method, path string, in any) (io.ReadCloser, error) {
	req, err := newRequest(ctx, method, path, in)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	if c.o.SetHeader != nil {
		c.o.SetHeader(req.Header)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("ask %s: %w", c.o.Name, err)
	}
	if resp.StatusCode/100 == 2 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	data, _ := io.ReadAll(io.LimitReader(resp.Body, c.o.MaxAnswer)) // the status counts even if the body is cut off
	var problem struct {
		Error string `json:"error"`
	}
	if json.Unmarshal(data, &problem) != nil || problem.Error == "" {
		problem.Error = fmt.Sprintf("%s %s: %s", method, path, resp.Status)
	}
	return nil, &Error{Code: resp.StatusCode, Text: problem.Error, Body: data}
}

func newRequest(ctx context.Context, method, path string, in any) (*http.Request, error) {
	var body io.Reader
	if in != nil {
		data, err := json.Marshal(in)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(data)
	}
	return http.NewRequestWithContext(ctx, method, "http://socket"+path, body)
}
