package controlapi

import (
	"context"
	"net/http"
	"net/url"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
)

const (
	// OperatorHeader has Client.Operator.
	OperatorHeader = "Cairn-Operator"
	// maxAnswer bounds the body of an answer.
	maxAnswer = 8 << 20
)

// Client asks the control plane of one server. It may be used concurrently. An answer that is not a success is a *socketapi.Error.
type Client struct {
	// Operator says who asks, for the audit log, in printable ASCII. It may be empty. Set it before the first request.
	Operator string

	api *socketapi.Client
}

// Open asks the server whose operator's socket is at path.
func Open(path string) *Client {
	c := &Client{}
	c.api = socketapi.New(socketapi.Options{
		Name: "the control plane", Dial: socketapi.Unix(path), MaxAnswer: maxAnswer, KeepAlive: true,
		SetHeader: func(h http.Header) { h.Set(OperatorHeader, c.Operator) },
	})
	return c
}

// Close ends idle connections.
func (c *Client) Close() { c.api.Close() }

// Cluster returns the state of the cluster. It takes a few seconds if a server is out of reach.
func (c *Client) Cluster(ctx context.Context) (Cluster, error) {
	var state Cluster
	return state, c.api.Do(ctx, http.MethodGet, "/v1/cluster", nil, &state)
}

// Tokens lists the tokens, without their texts.
func (c *Client) Tokens(ctx context.Context) ([]Token, error) {
	var all []Token
	return all, c.api.Do(ctx, http.MethodGet, "/v1/tokens", nil, &all)
}

// Token returns one token, with its text.
func (c *Client) Token(ctx context.Context, id string) (Token, error) {
	var t Token
	return t, c.api.Do(ctx, http.MethodGet, "/v1/tokens/"+url.PathEscape(id), nil, &t)
}

// CreateToken makes a token. The answer has its text.
func (c *Client) CreateToken(ctx context.Context, r TokenRequest) (Token, error) {
	var t Token
	return t, c.api.Do(ctx, http.MethodPost, "/v1/tokens", r, &t)
}

// RevokeToken revokes a token. Machines that joined with it stay members.
func (c *Client) RevokeToken(ctx context.Context, id string) error {
	return c.api.Do(ctx, http.MethodDelete, "/v1/tokens/"+url.PathEscape(id), nil, nil)
}

// Machines lists the machines that have started from the network, or are expected to.
func (c *Client) Machines(ctx context.Context) ([]Machine, error) {
	var all []Machine
	return all, c.api.Do(ctx, http.MethodGet, "/v1/machines", nil, &all)
}

// Approve lets a machine join.
func (c *Client) Approve(ctx context.Context, r ApproveRequest) (Machine, error) {
	var m Machine
	return m, c.api.Do(ctx, http.MethodPost, "/v1/machines", r, &m)
}

// RemoveMachine forgets a machine and its approval.
func (c *Client) RemoveMachine(ctx context.Context, name string) error {
	return c.api.Do(ctx, http.MethodDelete, "/v1/machines/"+url.PathEscape(name), nil, nil)
}

// MoveVolume binds the volume of a claim to another node. It copies no files.
func (c *Client) MoveVolume(ctx context.Context, r MoveRequest) error {
	return c.api.Do(ctx, http.MethodPost, "/v1/volumes/move", r, nil)
}

// Losses returns what a recovery of a node or a claim brings back. to is the node that is to get it, or "".
func (c *Client) Losses(ctx context.Context, ref, to string) ([]volumes.Loss, error) {
	var all []volumes.Loss
	return all, c.api.Do(ctx, http.MethodGet, "/v1/volumes/losses?"+url.Values{"ref": {ref}, "to": {to}}.Encode(), nil, &all)
}

// Rebind completes the recovery of a Loss.
func (c *Client) Rebind(ctx context.Context, r RebindRequest) error {
	return c.api.Do(ctx, http.MethodPost, "/v1/volumes/rebind", r, nil)
}

// Certificates lists the certificates of the server.
func (c *Client) Certificates(ctx context.Context) ([]Certificate, error) {
	var all []Certificate
	return all, c.api.Do(ctx, http.MethodGet, "/v1/certificates", nil, &all)
}

// Rotation returns how far the replacement of the CAs is.
func (c *Client) Rotation(ctx context.Context) (Rotation, error) {
	var r Rotation
	return r, c.api.Do(ctx, http.MethodGet, "/v1/rotation", nil, &r)
}

// Rotate begins to replace the CAs, or checks whether that could begin. It does not wait for the end.
func (c *Client) Rotate(ctx context.Context, request RotationRequest) (Rotation, error) {
	var r Rotation
	return r, c.api.Do(ctx, http.MethodPost, "/v1/rotation", request, &r)
}

// Kubeconfig returns a client configuration as YAML, with a private key in it.
func (c *Client) Kubeconfig(ctx context.Context, r KubeconfigRequest) ([]byte, error) {
	return c.api.Read(ctx, http.MethodPost, "/v1/kubeconfig", r)
}

// Kubeconfigs lists the kubeconfigs that Kubeconfig has issued.
func (c *Client) Kubeconfigs(ctx context.Context) ([]Kubeconfig, error) {
	var all []Kubeconfig
	return all, c.api.Do(ctx, http.MethodGet, "/v1/kubeconfig", nil, &all)
}

// RevokeKubeconfigs revokes kubeconfigs, ends their open requests, and returns them.
func (c *Client) RevokeKubeconfigs(ctx context.Context, r RevokeRequest) ([]Kubeconfig, error) {
	var all []Kubeconfig
	return all, c.api.Do(ctx, http.MethodPost, "/v1/kubeconfig/revoke", r, &all)
}
