package upgrade

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/chunk"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// directory is a release directory with one small release, and the partitions of a machine that can take it.
type directory struct {
	dir      string
	manifest release.Manifest
	targets  map[string][]byte
	down     atomic.Bool // it cannot be reached
	floor    string
	// meanwhile is called when the first chunk is asked for.
	meanwhile func(context.Context)
	once      sync.Once
	// checked is called when the channel is read.
	checked func()
}

var errDown = errors.New("the network is down")

func newDirectory(t *testing.T, version string) *directory {
	t.Helper()
	d := &directory{dir: tempDir(t), targets: map[string][]byte{}, manifest: release.Manifest{
		Info: release.Info{Version: version, Kubernetes: "v1.36.4"}, Target: "amd64",
	}}
	noise := rand.NewChaCha8(sha256.Sum256([]byte(version)))
	for _, name := range []string{release.BootImage, release.RootImage} {
		data := make([]byte, 24<<10)
		_, _ = noise.Read(data) // never fails
		if err := d.publish(name, data); err != nil {
			t.Fatal(err)
		}
		for _, s := range []slot.Slot{slot.A, slot.B} {
			if err := os.WriteFile(d.partition(s, name), make([]byte, 32<<10), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	return d
}

func (d *directory) partition(s slot.Slot, image string) string {
	return filepath.Join(d.dir, image+"-"+string(s))
}

func (d *directory) publish(name string, data []byte) error {
	x, err := chunk.MakeIndex(bytes.NewReader(data), chunk.Params{Min: 1024, Avg: 4096, Max: 16384})
	if err != nil {
		return err
	}
	codec, err := chunk.NewCodec()
	if err != nil {
		return err
	}
	defer codec.Close()
	at := 0
	for _, c := range x.Chunks {
		if _, err := chunk.NewStore(d.dir).Put(codec, c.ID, data[at:at+c.Size]); err != nil {
			return err
		}
		at += c.Size
	}
	path := release.IndexPath("amd64", d.manifest.Version, name)
	if d.targets[path], err = x.Encode(); err != nil {
		return err
	}
	sum, size := sha256.Sum256(data), int64(len(data))
	d.manifest.Images = append(d.manifest.Images, release.Image{Name: name, Size: size, SHA256: hex.EncodeToString(sum[:]), Index: path, Data: size})
	return nil
}

func (d *directory) Channel(context.Context) (release.Channel, error) {
	if d.checked != nil {
		d.checked()
	}
	if d.down.Load() {
		return release.Channel{}, errDown
	}
	return release.Channel{Version: d.manifest.Version}, nil
}

func (d *directory) Manifest(_ context.Context, version string) (release.Manifest, error) {
	if d.down.Load() {
		return release.Manifest{}, errDown
	}
	if version != d.manifest.Version {
		return release.Manifest{}, fmt.Errorf("version %s: %w", version, fs.ErrNotExist)
	}
	return d.manifest, nil
}

func (d *directory) Target(_ context.Context, path string, _ int64) ([]byte, error) {
	data, ok := d.targets[path]
	if !ok {
		return nil, fmt.Errorf("target %s: %w", path, fs.ErrNotExist)
	}
	return data, nil
}

func (d *directory) Floor() string { return d.floor }

func (d *directory) Close() {}

func (d *directory) Get(ctx context.Context, path string, _ int64) ([]byte, error) {
	if d.meanwhile != nil {
		d.once.Do(func() { d.meanwhile(ctx) })
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if d.down.Load() {
		return nil, errDown
	}
	return os.ReadFile(filepath.Join(d.dir, path))
}
