package remote

import (
	"cmp"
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
	// Site is empty for the API server's own cluster. For a site of a hub it is the path of the Site's subresource exec.
	Site string
}

// Command is a command line for a machine's cairnctl.
type Command struct {
	Args           []string
	Stdin          io.Reader // nil: none. The command starts when the machine has all of it
	Stdout, Stderr io.Writer
}

// Nodes returns the names of the cluster's servers and agents.
func (c Client) Nodes(ctx context.Context) (NodeList, error) {
	ctx, cancel := context.WithTimeout(ctx, silenceLimit)
	defer cancel()
	answer, err := c.request(ctx, http.MethodGet, c.Server.JoinPath(cmp.Or(c.Site, NodesPath)), nil)
	if err != nil {
		return NodeList{}, err
	}
	defer answer.Close()
	return ReadNodes(answer)
}

// Run runs cmd on node and returns its exit code. An error wraps ErrUnreachable or ErrLost, or is the API server's refusal, or
// comes from cmd's writers. At a site an empty node is any server.
func (c Client) Run(ctx context.Context, node string, cmd Command) (code int, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	to, query := c.Server.JoinPath(NodesPath, url.PathEscape(node), Subresource), url.Values{ArgParameter: cmd.Args}
	if c.Site != "" {
		to, query[NodeParameter] = c.Server.JoinPath(c.Site), []string{node}
	}
	to.RawQuery = query.Encode()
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
		return nil, c.refusal(answer)
	}
	return answer.Body, nil
}

// readMessage returns the message of a Status of Kubernetes and true, or else the body as it is.
func readMessage(body io.Reader, limit int64) (text string, isStatus bool) {
	data, _ := io.ReadAll(io.LimitReader(body, limit)) // what arrives explains enough
	var status struct{ Message string }
	if json.Unmarshal(data, &status) == nil && status.Message != "" {
		return status.Message, true
	}
	return string(data), false
}

// refusal explains an answer that is no success. Its body is a Status of Kubernetes, unless a proxy has answered.
func (c Client) refusal(answer *http.Response) error {
	text, known := readMessage(answer.Body, 16<<10)
	if !known {
		text = strings.TrimSpace(answer.Status + ": " + text)
	}
	role := Level.Role
	if c.Site != "" {
		role = Level.SiteRole
	}
	switch code := answer.StatusCode; {
	case code == http.StatusUnauthorized:
		return fmt.Errorf("the API server refuses the kubeconfig's credentials: %s", text)
	case code == http.StatusForbidden:
		return fmt.Errorf("%s. An administrator must bind the ClusterRole %s, %s or %s to you", text, role(View), role(Operate), role(Admin))
	case code == http.StatusNotFound && !known:
		return fmt.Errorf("the API server does not serve %s: check that the kubeconfig names a Cairn cluster", Group)
	case code >= http.StatusInternalServerError:
		return fmt.Errorf("%w: %s", ErrUnreachable, text)
	}
	return errors.New(text)
}
