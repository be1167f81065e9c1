package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/problem"
)

// ErrNoHub says that the API server belongs to a cluster that is no hub.
var ErrNoHub = errors.New("this cluster is not a hub. Use the hub's kubeconfig, or make this cluster one: " +
	"add `cairn: {hub: {port: 8443}}` to the config of its server. See `cairnctl help fleet`")

// Refusal is the hub's reason for not doing something.
type Refusal struct {
	Code int    // the HTTP status code
	Text string // safe to print
}

func (r *Refusal) Error() string {
	switch r.Code {
	case http.StatusUnauthorized:
		return "the API server refuses the kubeconfig's credentials: " + r.Text
	case http.StatusForbidden:
		return r.Text + ". `cairnctl help fleet` says which roles an administrator can bind to you"
	}
	return r.Text
}

func refusedWith(err error, code int) bool {
	r, ok := errors.AsType[*Refusal](err)
	return ok && r.Code == code
}

// checkHub returns ErrNoHub if that is the cause of err. A hub answers 404 and 403 too, so it takes a second request.
func (c Client) checkHub(ctx context.Context, err error) error {
	var probe kubeclient.Request
	switch kubeclient.Code(err) {
	case http.StatusNotFound:
		probe = summariesRequest(noSites) // a former hub may still have the API of Sites
	case http.StatusForbidden:
		probe = kubeclient.Request{Path: sitesAPI} // every user may read discovery
	default:
		return nil
	}
	if kubeclient.Code(c.API.Do(ctx, probe, nil)) == http.StatusNotFound {
		return ErrNoHub
	}
	return nil
}

// explain turns an error of kubeclient into one of this package.
func (c Client) explain(err error) error {
	if status, ok := errors.AsType[*kubeclient.StatusError](err); ok {
		text := problem.Printable(cmp.Or(status.Text, status.Status))
		if status.Code > http.StatusInternalServerError {
			return fmt.Errorf("the hub is %w: %s", remote.ErrUnreachable, text)
		}
		return &Refusal{Code: status.Code, Text: text}
	}
	failed, ok := errors.AsType[*kubeclient.UnreachableError](err)
	if !ok {
		return err
	}
	if _, ofNetwork := errors.AsType[net.Error](failed.Err); ofNetwork || errors.Is(err, io.EOF) {
		return fmt.Errorf("the API server at %s is %w: %w", c.API.Server.Host, remote.ErrUnreachable, failed.Err)
	}
	return err // such as a login plug-in that fails
}
