package storeapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
)

const (
	// Socket is the admin socket of a node's store.
	Socket = layout.StoreAdminSocket
	// Dir is the data directory of a node's store.
	Dir = layout.StoreDir
	// MemberDir is the directory in Dir with the member's data.
	MemberDir = "member"
	// DamagedDir is the directory in Dir with data that were set aside.
	DamagedDir = "damaged"
	// UpgradeSnapshot is a file in Dir. If an older release starts and cannot read the data, a lone member restores this snapshot.
	// Remove it when an upgrade is confirmed: later it would restore a state of long ago.
	UpgradeSnapshot = "before-upgrade.db"
	// maxAnswer bounds the body of an answer.
	maxAnswer = 4 << 20
)

// Client sends requests to one member. It may be used concurrently.
type Client struct {
	api *socketapi.Client
}

// NewClient returns a Client that connects with dial.
func NewClient(dial socketapi.Dialer) *Client {
	return &Client{api: socketapi.New(socketapi.Options{Name: "the store", Dial: dial, MaxAnswer: maxAnswer, KeepAlive: true})}
}

// Open returns a Client for the member whose admin socket is at path.
func Open(path string) *Client { return NewClient(socketapi.Unix(path)) }

// Close ends idle connections.
func (c *Client) Close() { c.api.Close() }

// Do sends in as JSON, unless it is nil, and reads the answer into out, unless that is nil. If the answer is no success, Do
// returns a *socketapi.Error.
func (c *Client) Do(ctx context.Context, method, path string, in, out any) error {
	return c.api.Do(ctx, method, path, in, out)
}

// Leader returns the member that can answer, if err says that the one asked does not lead.
func Leader(err error) (ID, bool) {
	var p Problem
	if e, ok := errors.AsType[*socketapi.Error](err); !ok || json.Unmarshal(e.Body, &p) != nil {
		return 0, false
	}
	return p.Leader, p.Leader != 0
}

// Status returns the member's status.
func (c *Client) Status(ctx context.Context) (Status, error) {
	var s Status
	err := c.Do(ctx, http.MethodGet, "/v1/status", nil, &s)
	return s, err
}

// Alive returns an error if the member hangs. A member without a leader, or with a slow disk, is alive.
func (c *Client) Alive(ctx context.Context) error {
	return c.Do(ctx, http.MethodGet, "/v1/alive", nil, nil)
}

// Remove takes a member out of the cluster.
func (c *Client) Remove(ctx context.Context, id ID) error {
	return c.Do(ctx, http.MethodDelete, "/v1/members/"+id.String(), nil, nil)
}
