package storeapi

import (
	"context"
	"time"
)

// statusTimeout is how long an operator's command waits for the status.
const statusTimeout = 20 * time.Second

// Ask calls f with a Client of this machine's store. If the store does not answer, its error says what the operator can do.
type Ask func(ctx context.Context, f func(context.Context, *Client) error) error

// Status returns the store's status. After an error that is the zero Status: it has no quorum and no members.
func (ask Ask) Status(ctx context.Context) (s Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	if err := ask(ctx, func(ctx context.Context, c *Client) (err error) {
		s, err = c.Status(ctx)
		return err
	}); err != nil {
		return Status{}, err
	}
	return s, nil
}

// At returns the Ask of the store whose admin socket is at path. It adds nothing to errors.
func At(path string) Ask {
	return func(ctx context.Context, f func(context.Context, *Client) error) error {
		c := Open(path)
		defer c.Close()
		return f(ctx, c)
	}
}
