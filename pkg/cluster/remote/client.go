package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// silenceLimit is how long a client waits for a frame. An API server gives up on a silent machine sooner, and says so.
const silenceLimit = 30 * time.Second

var (
	// ErrUnreachable says that the API server or the machine did not answer.
	ErrUnreachable = errors.New("not reachable")
	// ErrLost says that a command has started, and its end is not known.
	ErrLost = errors.New("the connection was lost while the command ran")
)

// Client runs commands through an API server.
type Client struct {
	HTTP   *http.Client // with the user's credentials
	Server *url.URL
}

// Command is a command line for a machine's cairnctl.
type Command struct {
	Args           []string
	Stdin          io.Reader // nil: none. The command starts when the machine has all of it
	Stdout, Stderr io.Writer
}

// Nodes returns the names of the cluster's servers and agents.
func (c Client) Nodes(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, silenceLimit)
	defer cancel()
	answer, err := c.request(ctx, http.MethodGet, c.Server.JoinPath(NodesPath), nil)
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	var list NodeList
	if err := json.NewDecoder(answer).Decode(&list); err != nil {
		return nil, fmt.Errorf("read the list of machines: %w", err)
	}
	return list.Nodes, nil
}

// Run runs cmd on node and returns its exit code. An error wraps ErrUnreachable or ErrLost, or is the API server's refusal, or
// comes from cmd's writers.
func (c Client) Run(ctx context.Context, node string, cmd Command) (code int, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	to := c.Server.JoinPath(NodesPath, url.PathEscape(node), Subresource)
	to.RawQuery = url.Values{ArgParameter: cmd.Args}.Encode()
	answer, err := c.request(ctx, http.MethodPost, to, cmd.Stdin)
	if err != nil {
		return 0, err
	}
	defer answer.Close()
	frames := Watched{Reader: answer, Limit: silenceLimit, Silent: func() { cancel(fmt.Errorf("no answer for %v", silenceLimit)) }}
	for {
		f, err := ReadFrame(frames)
		if err != nil {
			if ctx.Err() != nil {
				err = context.Cause(ctx)
			}
			return 0, fmt.Errorf("%w: %w", ErrLost, err)
		}
		switch f.Kind {
		case Stdout:
			_, err = cmd.Stdout.Write(f.Data)
		case Stderr:
			_, err = cmd.Stderr.Write(f.Data)
		case Exit:
			return int(f.Data[0]), nil
		case Lost:
			return 0, fmt.Errorf("%w: %s", ErrLost, f.Data)
		}
		if err != nil {
			return 0, err
		}
	}
}

// request returns the body of a successful answer.
func (c Client) request(ctx context.Context, method string, to *url.URL, body io.Reader) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, to.String(), body)
	if err != nil {
		return nil, err
	}
	answer, err := c.HTTP.Do(request)
	if err != nil {
		if inner, ok := errors.AsType[*url.Error](err); ok {
			err = inner.Err // without the long URL
		}
		if _, ofNetwork := errors.AsType[net.Error](err); ofNetwork || errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("the API server at %s is %w: %w", c.Server.Host, ErrUnreachable, err)
		}
		return nil, fmt.Errorf("ask the API server at %s: %w", c.Server.Host, err) // such as a login plug-in that fails
	}
	if answer.StatusCode != http.StatusOK {
		defer answer.Body.Close()
		return nil, refusal(answer)
	}
	return answer.Body, nil
}

// refusal explains an answer that is no success. Its body is a Status of Kubernetes, unless a proxy has answered.
func refusal(answer *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(answer.Body, 16<<10)) // what arrives explains enough
	var status struct{ Message string }
	known := json.Unmarshal(body, &status) == nil && status.Message != ""
	if !known {
		status.Message = strings.TrimSpace(answer.Status + ": " + string(body))
	}
	switch code := answer.StatusCode; {
	case code == http.StatusUnauthorized:
		return fmt.Errorf("the API server refuses the kubeconfig's credentials: %s", status.Message)
	case code == http.StatusForbidden:
		return fmt.Errorf("%s. An administrator must bind the ClusterRole %s, %s or %s to you", status.Message, View.Role(), Operate.Role(), Admin.Role())
	case code == http.StatusNotFound && !known:
		return fmt.Errorf("the API server does not serve %s: check that the kubeconfig names a Cairn cluster", Group)
	case code >= http.StatusInternalServerError:
		return fmt.Errorf("%w: %s", ErrUnreachable, status.Message)
	}
	return errors.New(status.Message)
}
