// Package kubeclient is a small client of the Kubernetes API, with nothing but net/http. It is for cairnd and cairnctl, which must not
// link client-go: that takes some 20 MB of memory. Callers declare the fields of the objects that they need.
package kubeclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

const (
	// maxAnswer bounds what Do decodes, in bytes. A node has up to 110 pods, and the largest has 1 MiB.
	maxAnswer = 32 << 20
	// maxRefusal is how many bytes of a refusal are kept.
	maxRefusal = 4 << 10
)

// Client sends requests to an API server. It may be used concurrently.
type Client struct {
	HTTP   *http.Client // has the credentials
	Server *url.URL
}

// Access returns a Client with the present credentials. Call it before each request, because certificates are renewed. Nobody has to
// close that Client.
type Access func() (Client, error)

// Close ends idle connections.
func (c Client) Close() { c.HTTP.CloseIdleConnections() }

// Request is a request to the API server.
type Request struct {
	Method      string // "" means GET
	Path        string
	Query       url.Values
	Body        any    // sent as JSON, unless it is nil
	ContentType string // of Body; "" means application/json
}

// StatusError is an answer that is not a success.
type StatusError struct {
	Code   int    // the HTTP status code
	Status string // the code with its name, such as "403 Forbidden"
	Text   string // what the server says; it may be empty
}

func (e *StatusError) Error() string {
	return strings.TrimSuffix("the API server answers "+e.Status+": "+e.Text, ": ")
}

// Code returns the HTTP status code of a *StatusError in err, or 0.
func Code(err error) int {
	if e, ok := errors.AsType[*StatusError](err); ok {
		return e.Code
	}
	return 0
}

// UnreachableError says that a request got no answer.
type UnreachableError struct {
	Err error // without the long URL, which tells people nothing
}

func (e *UnreachableError) Error() string { return "ask the API server: " + e.Err.Error() }
func (e *UnreachableError) Unwrap() error { return e.Err }

// Do sends a request, and decodes the answer into out unless that is nil. It returns the errors of Open.
func (c Client) Do(ctx context.Context, r Request, out any) error {
	body, err := c.Open(ctx, r)
	if err != nil {
		return err
	}
	defer body.Close()
	if out == nil {
		return nil
	}
	if err := json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(out); err != nil {
		return fmt.Errorf("decode the API server's answer: %w", err)
	}
	return nil
}

// Apply creates the object at path, or sets its fields, by server-side apply. Fields that an earlier Apply has set and o lacks go.
func (c Client) Apply(ctx context.Context, path string, o any) error {
	return c.Do(ctx, Request{
		Method: http.MethodPatch, Path: path, Query: url.Values{"fieldManager": {"cairnd"}, "force": {"true"}},
		Body: o, ContentType: "application/apply-patch+yaml",
	}, nil)
}

// Open sends a request and returns the body of the answer, which the caller must close. It returns a *StatusError for an answer
// that is not a success, and an *UnreachableError if there is none.
func (c Client) Open(ctx context.Context, r Request) (io.ReadCloser, error) {
	req, err := c.newRequest(ctx, r)
	if err != nil {
		return nil, fmt.Errorf("request for %s: %w", r.Path, err)
	}
	res, err := c.HTTP.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	if err != nil {
		return nil, &UnreachableError{Err: err}
	}
	if res.StatusCode/100 != 2 {
		defer res.Body.Close()
		return nil, refusal(res)
	}
	return res.Body, nil
}

func (c Client) newRequest(ctx context.Context, r Request) (*http.Request, error) {
	var body io.Reader
	if r.Body != nil {
		data, err := json.Marshal(r.Body)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(data)
	}
	u := c.Server.JoinPath(r.Path)
	u.RawQuery = r.Query.Encode()
	req, err := http.NewRequestWithContext(ctx, cmp.Or(r.Method, http.MethodGet), u.String(), body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("User-Agent", "cairnd")
	if body != nil {
		req.Header.Set("Content-Type", cmp.Or(r.ContentType, "application/json"))
	}
	return req, nil
}

// refusal reads a v1.Status, or else takes the body as text.
func refusal(res *http.Response) error {
	data, _ := io.ReadAll(io.LimitReader(res.Body, maxRefusal)) // the status counts even if the body is cut off
	var status struct {
		Message string `json:"message"`
	}
	if json.Unmarshal(data, &status) != nil || status.Message == "" {
		status.Message = strings.TrimSpace(string(data))
	}
	return &StatusError{Code: res.StatusCode, Status: res.Status, Text: status.Message}
}
