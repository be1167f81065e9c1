// Package forward passes a user's HTTP request over the link between a hub and a site.
//
//	kubectl, ssh ──HTTP/1 or 2──▶ ToLink ──a stream of HTTP/2──▶ FromLink ──HTTP/1──▶ API server, or port 22
//
// Neither end trusts the other, so both pass on only the headers that Kubernetes' clients need. HTTP/2 has no upgrade. A request for one
// names its protocol in UpgradeHeader, and the site agrees with 200 and the same header. The two bodies then are the connection.
package forward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
)

// UpgradeHeader takes the place of Upgrade on a link.
const UpgradeHeader = "Cairn-Upgrade"

// Send sends a request on. It must follow no redirect. The user sees the text of its error.
type Send func(*http.Request) (*http.Response, error)

// RoundTrip calls s.
func (s Send) RoundTrip(r *http.Request) (*http.Response, error) { return s(r) }

// ToLink is the hub's end. It serves r by a request for path, which send puts on the link.
func ToLink(w http.ResponseWriter, r *http.Request, path string, send Send) {
	// A browser must not run a site's page with the user's login at the hub.
	w.Header().Set("Content-Security-Policy", "sandbox")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	serve(w, r, path, func(out *http.Request, protocol string) (*http.Response, error) {
		if protocol == "" {
			return send(out)
		}
		body, input := io.Pipe()
		out.Body, out.ContentLength = body, -1
		out.Header.Set(UpgradeHeader, protocol)
		answer, err := send(out)
		if err != nil {
			input.Close()
			return nil, err
		}
		answer.Body = stream{answer.Body, input}
		if answer.StatusCode == http.StatusOK && answer.Header.Get(UpgradeHeader) == protocol {
			answer.StatusCode = http.StatusSwitchingProtocols
		}
		return answer, nil
	})
}

// FromLink is the site's end. It serves r by a request for path. If send switches protocols, the body of its answer must be writable.
func FromLink(w http.ResponseWriter, r *http.Request, path string, send Send) {
	serve(w, r, path, func(out *http.Request, _ string) (*http.Response, error) {
		protocol := r.Header.Get(UpgradeHeader)
		if protocol == "" {
			return send(out)
		}
		// The body waits for the 101. Otherwise it could be a second request, with a user of the hub's choice.
		out.Body, out.ContentLength = nil, 0
		AskUpgrade(out.Header, protocol)
		answer, err := send(out)
		if err != nil || answer.StatusCode != http.StatusSwitchingProtocols {
			return answer, err
		}
		conn, ok := answer.Body.(io.ReadWriteCloser)
		if !ok {
			answer.Body.Close()
			return nil, errors.New("the upgrade has given no connection")
		}
		context.AfterFunc(r.Context(), func() { conn.Close() })
		go func() {
			_, _ = io.Copy(conn, r.Body) // the reader of conn learns how it has ended
			EndInput(conn)
		}()
		w.Header().Set(UpgradeHeader, protocol)
		answer.StatusCode = http.StatusOK
		return answer, nil
	})
}

// AskUpgrade sets the headers of HTTP/1 for a switch to protocol.
func AskUpgrade(h http.Header, protocol string) {
	h.Set("Connection", "Upgrade")
	h.Set("Upgrade", protocol)
}

// EndInput tells the other end of conn that no more bytes come. What that end still sends can be read, if conn allows it.
func EndInput(conn io.Closer) {
	if half, ok := conn.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		conn.Close()
	}
}

// serve builds the request and the answer anew, so that no other header, no trailer and no status 1xx passes. protocol is the one to
// which r asks to switch in HTTP/1.
func serve(w http.ResponseWriter, r *http.Request, path string, send func(out *http.Request, protocol string) (*http.Response, error)) {
	roundTrip := func(in *http.Request) (*http.Response, error) {
		protocol := in.Header.Get("Upgrade")
		out := &http.Request{
			Method: in.Method, URL: &url.URL{Scheme: "http", Host: "site", Path: path, RawQuery: in.URL.RawQuery},
			Header: requestHeader(in.Header), Body: in.Body, ContentLength: in.ContentLength,
		}
		answer, err := send(out.WithContext(r.Context()), protocol)
		if err != nil {
			return nil, err
		}
		clean := &http.Response{StatusCode: answer.StatusCode, ProtoMajor: 1, ProtoMinor: 1, Header: only(answer.Header, answerHeaders), Body: answer.Body}
		switch code := answer.StatusCode; {
		case code == http.StatusSwitchingProtocols && protocol != "":
			AskUpgrade(clean.Header, protocol)
		case code < 200 || code > 599 || code/100 == 3 && code != http.StatusNotModified:
			answer.Body.Close()
			return nil, fmt.Errorf("the site answers with status %d. Redirects do not pass the hub", code)
		default:
			clean.Body = untilLeft{answer.Body, r.Context()}
		}
		return clean, nil
	}
	proxy := httputil.ReverseProxy{
		Rewrite: func(*httputil.ProxyRequest) {}, Transport: Send(roundTrip), FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) { Fail(w, err) },
	}
	proxy.ServeHTTP(w, r)
}

// Fail answers that the request got no further. kubectl shows the plain text of a 502, but during its discovery no Status and no text
// of a 503.
func Fail(w http.ResponseWriter, err error) { http.Error(w, err.Error(), http.StatusBadGateway) }

// Refuse answers with a Status, as Kubernetes would.
func Refuse(w http.ResponseWriter, code int, format string, args ...any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(map[string]any{ // the client may have left
		"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code,
		"reason": strings.ReplaceAll(http.StatusText(code), " ", ""), "message": fmt.Sprintf(format, args...),
	})
}

// untilLeft ends without an error once the client has left, as it does after each watch. An API server would log that error.
type untilLeft struct {
	io.ReadCloser
	client context.Context
}

func (u untilLeft) Read(p []byte) (int, error) {
	n, err := u.ReadCloser.Read(p)
	if err != nil && u.client.Err() != nil {
		err = io.EOF
	}
	return n, err
}

// stream is an upgraded connection on a link.
type stream struct {
	io.ReadCloser
	input *io.PipeWriter
}

// Write never fails; Read tells of the end. Otherwise a client's ping would cut off the output that the site has sent last.
func (s stream) Write(p []byte) (int, error) {
	_, _ = s.input.Write(p)
	return len(p), nil
}

func (s stream) CloseWrite() error { return s.input.Close() }

func (s stream) Close() error {
	s.input.Close()
	return s.ReadCloser.Close()
}
