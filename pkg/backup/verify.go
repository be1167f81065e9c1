package backup

import (
	"bytes"
	"context"
	"errors"
	"os"

	"github.com/cairn-os/cairn/pkg/layout"
)

// Verified is a backup that can be restored.
type Verified struct {
	Header
	Contents
	CAHash string `json:"ca_hash,omitempty"` // of the server CA, as in join tokens
}

// Verify reads the rest of the backup, and checks it as Unpack does. It needs room for the store's snapshot in tempDir, and leaves nothing
// there.
func (b *Reader) Verify(ctx context.Context, tempDir string) (Verified, error) {
	dir, err := os.MkdirTemp(tempDir, layout.ScratchPattern)
	if err != nil {
		return Verified{}, err
	}
	defer os.RemoveAll(dir)
	v := Verified{Header: b.Header}
	if v.Contents, err = b.Unpack(ctx, dir, nil); err != nil {
		return Verified{}, err
	}
	if b.Header.Cluster {
		v.CAHash = b.Keys.CAHash()
	}
	return v, nil
}

// CheckForSeed returns an error unless a new machine can restore the backup at its first boot.
func (h Header) CheckForSeed() error {
	if !h.Cluster {
		return errors.New("this is an agent's backup; let the machine join without it, then use `cairnctl restore`")
	}
	return nil
}

// CheckForSeed returns an error unless key opens file without a person's help, and file is a server's backup.
func CheckForSeed(file, key []byte) error {
	ids, err := ParseIdentities(key, func() (string, error) {
		return "", errors.New("the key has a passphrase, and nobody can type it at the first boot; give a copy without one")
	})
	if err != nil {
		return err
	}
	b, err := Open(bytes.NewReader(file), ids)
	if err != nil {
		return err
	}
	return b.Header.CheckForSeed()
}
