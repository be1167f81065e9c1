// Package verify checks release directories: all signatures, and that each
// chunk is there and is what the signed indexes say.
package verify

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/theupdateframework/go-tuf/v2/metadata"
	"github.com/theupdateframework/go-tuf/v2/metadata/trustedmetadata"

	"github.com/cairn-os/cairn/pkg/linux/smallfile"
	"github.com/cairn-os/cairn/pkg/upgrade/chunk"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Report says what a directory holds. Sizes are in bytes.
type Report struct {
	Root     int64      `json:"root"`    // version of root's metadata
	Expires  time.Time  `json:"expires"` // the first end among the metadata
	Metadata []Metadata `json:"metadata"`
	Channels []Channel  `json:"channels"`
	Releases []Release  `json:"releases"`
}

// Metadata is the state of one role's: root, targets, snapshot, timestamp.
type Metadata struct {
	Role    string    `json:"role"`
	Version int64     `json:"version"`
	Expires time.Time `json:"expires"`
}

// Channel is a channel of a target.
type Channel struct {
	Target string `json:"target"`
	Name   string `json:"name"`
	release.Channel
}

// Release is a version of a target.
type Release struct {
	Target     string `json:"target"`
	Version    string `json:"version"`
	Kubernetes string `json:"kubernetes"`
	Size       int64  `json:"size"`   // of the images
	Full       int64  `json:"full"`   // download of all chunks
	Chunks     int    `json:"chunks"` // different ones
	// Updates are those for which there are deltas.
	Updates []Update `json:"updates,omitempty"`
}

// Update is the way from an earlier version.
type Update struct {
	From   string `json:"from"`
	Deltas int    `json:"deltas"`
	Size   int64  `json:"size"` // of all deltas
	// Checked says that the base is in the directory, so that each delta was
	// undone; of others only the lengths are known.
	Checked bool `json:"checked"`
}

// ErrAnchor says that the trust anchor is no root metadata, whatever the
// directory holds.
var ErrAnchor = errors.New("no root metadata")

// Directory checks the release directory dir against the trusted root metadata
// anchor, with expiry judged at the time now. Its error says what is wrong
// first; the Report holds what was found until then.
func Directory(ctx context.Context, dir string, anchor []byte, now time.Time) (*Report, error) {
	d := &directory{dir: dir, store: chunk.NewStore(dir)}
	var err error
	if d.codec, err = chunk.NewCodec(); err != nil {
		return nil, err
	}
	r := &Report{}
	err = d.check(ctx, anchor, now, r)
	return r, errors.Join(err, d.codec.Close())
}

type directory struct {
	dir     string
	store   *chunk.Store
	codec   *chunk.Codec
	targets map[string]*metadata.TargetFiles
}

func (d *directory) check(ctx context.Context, anchor []byte, now time.Time, r *Report) error {
	if err := d.signatures(anchor, now, r); err != nil {
		if errors.Is(err, &metadata.ErrUnsignedMetadata{}) {
			err = fmt.Errorf("%w: it was signed by others than the trusted root metadata name", err)
		}
		return fmt.Errorf("metadata: %w", err)
	}
	err := d.content(ctx, r)
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: copy the directory anew, all of it", err)
	}
	return err
}

// content checks all that the signed list of targets leads to.
func (d *directory) content(ctx context.Context, r *Report) error {
	for _, name := range slices.Sorted(maps.Keys(d.targets)) {
		if _, err := d.target(name); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.targets)) {
		target, file := path.Split(name)
		target = path.Clean(target)
		switch {
		case file == "release.json":
			one, err := d.release(ctx, path.Dir(target), path.Base(target))
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			r.Releases = append(r.Releases, one)
		case path.Ext(file) == ".json":
			c, err := d.channel(target, strings.TrimSuffix(file, ".json"))
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			r.Channels = append(r.Channels, c)
		}
	}
	slices.SortFunc(r.Releases, func(a, b Release) int { return release.Compare(a.Version, b.Version) })
	return nil
}

// signatures follows the specification's client workflow, section 5.
func (d *directory) signatures(anchor []byte, now time.Time, r *Report) error {
	trusted, err := trustedmetadata.New(anchor)
	if err != nil {
		return fmt.Errorf("trust anchor: %w: %w", ErrAnchor, err)
	}
	trusted.RefTime = time.Time{} // expiry is judged below, with the time in words
	for {
		data, err := d.read(fmt.Sprintf("%d.root.json", trusted.Root.Signed.Version+1))
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return err
		}
		if _, err := trusted.UpdateRoot(data); err != nil {
			return fmt.Errorf("root %d: %w", trusted.Root.Signed.Version+1, err)
		}
	}
	data, err := d.read("timestamp.json")
	if err != nil {
		return err
	}
	if _, err := trusted.UpdateTimestamp(data); err != nil {
		return fmt.Errorf("timestamp: %w", err)
	}
	if data, err = d.read(fmt.Sprintf("%d.snapshot.json", trusted.Timestamp.Signed.Meta["snapshot.json"].Version)); err != nil {
		return err
	}
	if _, err := trusted.UpdateSnapshot(data, false); err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	if data, err = d.read(fmt.Sprintf("%d.targets.json", trusted.Snapshot.Signed.Meta["targets.json"].Version)); err != nil {
		return err
	}
	targets, err := trusted.UpdateTargets(data)
	if err != nil {
		return fmt.Errorf("targets: %w", err)
	}
	d.targets = targets.Signed.Targets
	root, snapshot, timestamp := trusted.Root.Signed, trusted.Snapshot.Signed, trusted.Timestamp.Signed
	r.Root = root.Version
	r.Metadata = []Metadata{
		{metadata.ROOT, root.Version, root.Expires}, {metadata.TARGETS, targets.Signed.Version, targets.Signed.Expires},
		{metadata.SNAPSHOT, snapshot.Version, snapshot.Expires}, {metadata.TIMESTAMP, timestamp.Version, timestamp.Expires},
	}
	first := slices.MinFunc(r.Metadata, func(a, b Metadata) int { return a.Expires.Compare(b.Expires) })
	if r.Expires = first.Expires; now.After(r.Expires) {
		return fmt.Errorf("%s's have expired on %s: machines refuse the directory until it is renewed (cairnctl release renew)",
			first.Role, first.Expires.UTC().Format(time.RFC3339))
	}
	return nil
}

func (d *directory) read(name string) ([]byte, error) {
	const most = 16 << 20 // more than a machine takes
	return smallfile.Read(filepath.Join(d.dir, "metadata", name), most)
}

// target returns a target file that is as long and has the digest that was
// signed.
func (d *directory) target(name string) ([]byte, error) {
	t := d.targets[name]
	if t == nil {
		return nil, fmt.Errorf("target %s: not among the signed files", name)
	}
	if err := release.CheckPath(name); err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	hashed := path.Join(path.Dir(name), fmt.Sprintf("%x.%s", []byte(t.Hashes["sha256"]), path.Base(name)))
	data, err := smallfile.Read(filepath.Join(d.dir, "targets", filepath.FromSlash(hashed)), t.Length)
	if err == nil {
		err = t.VerifyLengthHashes(data)
	}
	if err != nil {
		return nil, fmt.Errorf("target %s: %w", name, err)
	}
	return data, nil
}

func (d *directory) channel(target, name string) (Channel, error) {
	data, err := d.target(release.ChannelPath(target, name))
	if err != nil {
		return Channel{}, err
	}
	c, err := release.DecodeChannel(data)
	if err != nil {
		return Channel{}, err
	}
	if d.targets[release.ManifestPath(target, c.Version)] == nil {
		return Channel{}, fmt.Errorf("names version %s, which is not here", c.Version)
	}
	return Channel{target, name, c}, nil
}

func (d *directory) manifest(target, version string) (release.Manifest, error) {
	data, err := d.target(release.ManifestPath(target, version))
	if err != nil {
		return release.Manifest{}, err
	}
	m, err := release.DecodeManifest(data)
	if err == nil && (m.Target != target || m.Version != version) {
		err = fmt.Errorf("is of version %s for %s", m.Version, m.Target)
	}
	return m, err
}

func (d *directory) release(ctx context.Context, target, version string) (Release, error) {
	m, err := d.manifest(target, version)
	if err != nil {
		return Release{}, err
	}
	r := Release{Target: target, Version: version, Kubernetes: m.Kubernetes}
	updates := map[string]*Update{}
	seen := map[chunk.ID]bool{}
	for _, i := range m.Images {
		r.Size += i.Size
		x, err := d.image(ctx, i, seen, &r)
		if err != nil {
			return r, fmt.Errorf("image %s: %w", i.Name, err)
		}
		for _, list := range d.deltaLists(i.Index) {
			if err := d.deltas(ctx, target, i.Name, list, x, updates); err != nil {
				return r, fmt.Errorf("%s: %w", list, err)
			}
		}
	}
	for _, from := range slices.SortedFunc(maps.Keys(updates), release.Compare) {
		r.Updates = append(r.Updates, *updates[from])
	}
	return r, nil
}

// image checks all chunks of an image, and the digest of what they make.
func (d *directory) image(ctx context.Context, i release.Image, seen map[chunk.ID]bool, r *Release) (chunk.Index, error) {
	data, err := d.target(i.Index)
	if err != nil {
		return chunk.Index{}, err
	}
	x, err := chunk.DecodeIndex(data)
	if err != nil {
		return x, err
	}
	if n := x.Length(); n != i.Data {
		return x, fmt.Errorf("its index covers %d bytes; expected %d", n, i.Data)
	}
	if data, err = d.target(chunk.SizesPath(i.Index)); err != nil {
		return x, err
	}
	sizes, err := chunk.DecodeSizes(data, x)
	if err != nil {
		return x, err
	}
	h, zeros := sha256.New(), x.Zeros()
	for n, c := range x.Chunks {
		if ctx.Err() != nil {
			return x, ctx.Err()
		}
		if err := d.chunk(c, zeros[n], sizes[n], h); err != nil {
			return x, err
		}
		if !seen[c.ID] && !zeros[n] {
			seen[c.ID] = true
			r.Full += int64(sizes[n])
			r.Chunks++
		}
	}
	// Of the root, the machine computes the end; its root hash vouches for it.
	if got := hex.EncodeToString(h.Sum(nil)); i.Data == i.Size && got != i.SHA256 {
		return x, fmt.Errorf("its chunks make an image with the digest %s; expected %s", got, i.SHA256)
	}
	return x, nil
}

func (d *directory) chunk(c chunk.Ref, zero bool, size int, h hash.Hash) error {
	if zero {
		h.Write(make([]byte, c.Size))
		return nil
	}
	data, err := d.store.Get(d.codec, c)
	if err != nil {
		return err
	}
	h.Write(data)
	info, err := os.Stat(filepath.Join(d.dir, filepath.FromSlash(c.ID.Path())))
	if err == nil && info.Size() != int64(size) {
		err = fmt.Errorf("chunk %s: %d bytes in the store; %d were signed", c.ID, info.Size(), size)
	}
	return err
}
