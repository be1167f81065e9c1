package stage

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/target"
)

// Newest returns the newest backup at t from which this agent can be promoted. It reads the beginning of each machine's newest backup, and
// passes over those of agents and other clusters, and those that ids do not decrypt. Any other error ends the search: an older backup must
// not take the place of one that could not be read.
func (r Restore) Newest(ctx context.Context, t target.Target, ids backup.Identities) (target.File, error) {
	m, err := r.machine(ctx)
	if err != nil {
		return target.File{}, err
	}
	all, err := t.List(ctx)
	if err != nil {
		return target.File{}, err
	}
	for _, f := range target.NewestOfEach(all) {
		b, err := peek(ctx, t, f.Name, ids)
		if err != nil && !errors.Is(err, backup.ErrWrongKey) {
			return target.File{}, fmt.Errorf("%s: %w; to take another backup, use `cairnctl backup fetch NAME`", f.Name, err)
		}
		if err == nil {
			err = m.checkSource(b)
		}
		switch {
		case err == nil:
			return f, nil
		case errors.Is(err, errOtherCluster):
			fmt.Fprintf(r.Progress, "Passing over %s: this agent does not trust its CA.\n", f.Name)
		default:
			fmt.Fprintf(r.Progress, "Passing over %s: %v.\n", f.Name, err)
		}
	}
	return target.File{}, errors.New("found no backup of a server of this cluster; name its file or folder, or the server's config file with --config")
}

// peek reads a backup up to its keys.
func peek(ctx context.Context, t target.Target, name string, ids backup.Identities) (*backup.Reader, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, out := io.Pipe()
	defer in.Close()
	go func() { out.CloseWithError(t.Get(ctx, name, out)) }()
	return backup.Open(in, ids)
}
