package remote

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
)

func TestIncludes(t *testing.T) {
	for _, tt := range []struct {
		have, need Level
		want       bool
	}{
		{View, View, true}, {View, Operate, false}, {Operate, View, true}, {Operate, Admin, false}, {Admin, Operate, true},
		{"", View, false}, {"root", View, false}, {"", "", false}, {Admin, "root", false},
	} {
		if got := tt.have.Includes(tt.need); got != tt.want {
			t.Errorf("%q.Includes(%q) = %v; want %v", tt.have, tt.need, got, tt.want)
		}
	}
}

// wire is a transport without a network.
type wire func(*http.Request) *http.Response

func (w wire) RoundTrip(r *http.Request) (*http.Response, error) { return w(r), nil }

func clientOf(w wire) Client {
	return Client{HTTP: &http.Client{Transport: w}, Server: &url.URL{Scheme: "https", Host: "shop:6443", Path: "/proxy"}}
}

func TestRun(t *testing.T) {
	long := strings.Repeat("x", 70000)
	for _, tt := range []struct {
		name      string
		frames    []Frame
		out, errs string
		code      int
		err       error
	}{
		{"exit", []Frame{{Heartbeat, nil}, {Stdout, []byte(long)}, {'?', []byte("later")}, {Stderr, []byte("e")}, {Exit, []byte{7}}}, long, "e", 7, nil},
		{"cut", []Frame{{Stdout, []byte("a")}}, "a", "", 0, ErrLost},
		{"lost", []Frame{{Lost, []byte("why")}}, "", "", 0, ErrLost},
		{"no code", []Frame{{Exit, nil}}, "", "", 0, ErrLost},
	} {
		client := clientOf(func(r *http.Request) *http.Response {
			if want := "https://shop:6443/proxy/apis/remote.cairn-os.io/v1/nodes/till/exec?arg=logs&arg=a+b&arg="; r.URL.String() != want {
				t.Errorf("request for %s; want %s", r.URL, want)
			}
			answer := httptest.NewRecorder()
			w := NewWriter(answer)
			for _, f := range tt.frames {
				if err := w.Send(f.Kind, f.Data); err != nil {
					t.Error(err)
				}
			}
			return answer.Result()
		})
		var out, errs strings.Builder
		code, err := client.Run(t.Context(), "till", Command{Args: []string{"logs", "a b", ""}, Stdout: &out, Stderr: &errs})
		if code != tt.code || !errors.Is(err, tt.err) || out.String() != tt.out || errs.String() != tt.errs {
			t.Errorf("%s: Run = %d, %v, with %d bytes and %q", tt.name, code, err, out.Len(), errs.String())
		}
	}
}

// failing is a transport that cannot send a request.
type failing struct{ err error }

func (f failing) RoundTrip(*http.Request) (*http.Response, error) { return nil, f.err }

func TestFailedLoginIsNoOutage(t *testing.T) {
	for cause, unreachable := range map[error]bool{errors.New("getting credentials: no plug-in"): false, &net.OpError{Op: "dial", Err: io.ErrClosedPipe}: true} {
		client := clientOf(nil)
		client.HTTP.Transport = failing{cause}
		if _, err := client.Nodes(t.Context()); !errors.Is(err, cause) || errors.Is(err, ErrUnreachable) != unreachable {
			t.Errorf("Nodes = %v; want unreachable: %v", err, unreachable)
		}
	}
}

func TestSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := clientOf(func(r *http.Request) *http.Response {
			body, w := io.Pipe()
			go func() { <-r.Context().Done(); w.CloseWithError(r.Context().Err()) }()
			return &http.Response{StatusCode: http.StatusOK, Body: body}
		})
		if _, err := client.Run(t.Context(), "till", Command{}); !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), "no answer for") {
			t.Errorf("Run = %v; want a lost connection", err)
		}
	})
}

func FuzzReadFrame(f *testing.F) {
	f.Add([]byte("o\x00\x02hix\x00\x01\x00"))
	f.Add([]byte("x\x00\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		frame, err := ReadFrame(bytes.NewReader(data))
		if err != nil {
			return
		}
		again := httptest.NewRecorder()
		if err := NewWriter(again).Send(frame.Kind, frame.Data); err != nil || !bytes.HasPrefix(data, again.Body.Bytes()) {
			t.Errorf("the frame of %q is written as %q, %v", data, again.Body, err)
		}
	})
}
