package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
)

// How long a Hop waits for a silent other end. The hop that is nearest to the machine gives up first, because it knows most.
const (
	MachineSilence = 20 * time.Second // an API server waits for a machine
	ClusterSilence = 23 * time.Second // a site's cairnd waits for its API server
	SiteSilence    = 26 * time.Second // a hub waits for a site
)

// Hop passes commands on towards their machine. It trusts neither end.
type Hop struct {
	Name    string // of the other end, for people
	Silence time.Duration
	// Send gives the request its address, and sends it. An error that is a *Refusal goes to the caller as it is.
	Send func(*http.Request) (*http.Response, error)
}

// Refusal says why a command has not started.
type Refusal struct {
	Status int // of HTTP
	Text   string
}

func (r *Refusal) Error() string { return r.Text }

// Unreachable returns the Refusal that a Client takes for ErrUnreachable.
func Unreachable(format string, args ...any) *Refusal {
	return &Refusal{http.StatusServiceUnavailable, fmt.Sprintf(format, args...)}
}

// Pass sends the arguments and the input of req, and copies the answer to w. It passes none of the user's headers: they hold
// credentials. It returns the command's exit code, or -1 if that is not known. With a Refusal it has written nothing.
func (h Hop) Pass(w http.ResponseWriter, req *http.Request, c Caller) (code int, refused *Refusal) {
	ctx, cancel := context.WithCancelCause(req.Context())
	defer cancel(nil)
	silent := func() { cancel(errSilent) }
	answer, err := h.send(req.WithContext(ctx), c, silent)
	if own, ok := errors.AsType[*Refusal](err); ok {
		return -1, own
	}
	if err != nil {
		return -1, Unreachable("%s", h.explain(ctx, err))
	}
	defer answer.Body.Close()
	body := Watched{Reader: answer.Body, Limit: h.Silence, Silent: silent}
	if answer.StatusCode != http.StatusOK {
		return -1, h.refusal(answer.StatusCode, body)
	}
	frames := NewWriter(w)
	if code, err = copyFrames(frames, body); err != nil {
		_ = frames.Send(Lost, []byte(h.explain(ctx, err))) // the client may be the one that has left
		return -1, nil
	}
	return code, nil
}

var errSilent = errors.New("silent")

// send calls silent if the other end takes no input and gives no answer.
func (h Hop) send(req *http.Request, c Caller, silent func()) (*http.Response, error) {
	in := &input{from: c.Input(req), late: time.AfterFunc(h.Silence, silent), limit: h.Silence}
	defer in.answered()
	to := url.URL{Scheme: "http", Host: "machine", Path: "/", RawQuery: url.Values{ArgParameter: req.URL.Query()[ArgParameter]}.Encode()}
	out, err := http.NewRequestWithContext(req.Context(), http.MethodPost, to.String(), in)
	if err != nil {
		return nil, err
	}
	c.Name(out.Header)
	return h.Send(out)
}

// refusal has a status of its own choice, so that the other end can neither redirect the client nor make it doubt its credentials.
func (h Hop) refusal(status int, body io.Reader) *Refusal {
	text, whole := readMessage(body, 2<<10)
	text = problem.Printable(text)
	switch unreachable := status == http.StatusServiceUnavailable; {
	case unreachable && whole:
		return Unreachable("%s", text)
	case unreachable:
		return Unreachable("%s: %s", h.Name, text)
	case whole:
		return &Refusal{http.StatusConflict, text}
	}
	return &Refusal{http.StatusConflict, fmt.Sprintf("%s refuses the command: %s", h.Name, text)}
}

// explain says for a person why the other end gave no answer.
func (h Hop) explain(ctx context.Context, err error) string {
	switch {
	case errors.Is(context.Cause(ctx), errSilent):
		return fmt.Sprintf("%s is silent: it has not answered for %v", h.Name, h.Silence)
	case ctx.Err() != nil:
		return "the server has ended the session: the kubeconfig was revoked, or its CA was replaced"
	}
	return fmt.Sprintf("the connection to %s has ended (%.512s)", h.Name, problem.Printable(err.Error()))
}

// input is a command's standard input. While it waits for the client, the other end is not late.
type input struct {
	from  io.Reader
	late  *time.Timer
	limit time.Duration
	done  atomic.Bool
}

func (i *input) Read(p []byte) (int, error) {
	i.late.Stop()
	n, err := i.from.Read(p)
	if i.late.Reset(i.limit); i.done.Load() {
		i.late.Stop()
	}
	return n, err
}

func (i *input) answered() {
	i.done.Store(true)
	i.late.Stop()
}

// copyFrames copies an answer, and returns the command's exit code, or -1 if a later hop has lost the command.
func copyFrames(to *Writer, from io.Reader) (code int, err error) {
	for {
		f, err := ReadFrame(from)
		if err != nil {
			return 0, err
		}
		if err := to.Send(f.Kind, f.Data); err != nil {
			return 0, err
		}
		switch f.Kind {
		case Exit:
			return int(f.Data[0]), nil
		case Lost:
			return -1, nil
		}
	}
}
