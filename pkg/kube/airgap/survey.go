package airgap

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// maxImageConfig is the size in bytes up to which a file of an archive may be an image's configuration.
const maxImageConfig = 4 << 20

// invalid says why an archive can never be imported. It quotes nothing of the archive.
type invalid string

func (i invalid) Error() string { return string(i) }

const (
	errNoImage = invalid("it has no image; make it with `docker save` or `ctr images export`")
	errCut     = invalid("it is cut short, like half a copy")
	errDamaged = invalid("it is damaged, or no tar archive")
)

var (
	errPlatform      = invalid("it has no image for this machine; pull and save it with --platform " + platforms.DefaultString())
	errPlatformOfOne = invalid("one of its images is not for this machine; pull and save it with --platform " + platforms.DefaultString())
	errBeyondDisk    = errors.New("its images are larger than the whole disk")
)

// survey is what an archive holds. It reads the archive as an import would, and writes nothing.
type survey struct {
	disk int64 // in bytes; what is larger is not read to its end

	blobs   Space                   // the files of the archive, of which containerd keeps a copy
	layers  map[digest.Digest]Space // unpacked, by the digest of their plain tar archive
	images  [][]digest.Digest       // the layers of each image for this machine
	foreign bool                    // it has an image for another platform
	indexed bool                    // it has the file that makes it an archive of Docker's or OCI's layout
}

// need returns the room that the import of an archive takes. The error is invalid if the archive is at fault, and errBeyondDisk
// if it has more than disk bytes.
func need(ctx context.Context, images Store, archive io.Reader, disk int64) (Space, error) {
	s := &survey{disk: disk, layers: map[digest.Digest]Space{}}
	err := s.read(ctx, archive)
	_, unreadable := errors.AsType[*fs.PathError](err)
	switch {
	case ctx.Err() != nil:
		return Space{}, ctx.Err()
	case unreadable || errors.Is(err, errBeyondDisk):
		return Space{}, err
	case errors.Is(err, io.ErrUnexpectedEOF):
		return Space{}, errCut
	case err != nil:
		return Space{}, fmt.Errorf("%w: %w", errDamaged, err)
	case len(s.images) == 0 && s.foreign:
		return Space{}, errPlatform
	case len(s.images) == 0:
		return Space{}, errNoImage
	case !s.indexed: // it comes last
		return Space{}, errCut
	}
	total, counted := s.blobs, map[digest.Digest]bool{}
	for _, layers := range s.images {
		// Images share a layer if they also share all layers below it.
		for i, chain := range identity.ChainIDs(append([]digest.Digest(nil), layers...)) {
			if !counted[chain] && !images.Unpacked(ctx, chain) {
				total = total.plus(s.layers[layers[i]])
			}
			counted[chain] = true
		}
	}
	return total, nil
}

func (s *survey) read(ctx context.Context, archive io.Reader) error {
	plain, err := compression.DecompressStream(archive)
	if err != nil {
		return err
	}
	defer plain.Close()
	s.blobs, err = s.measure(ctx, plain, func(h *tar.Header, content io.Reader) error {
		name := path.Clean(h.Name)
		s.indexed = s.indexed || name == "manifest.json" || name == oci.ImageLayoutFile
		if h.Typeflag != tar.TypeReg {
			return nil
		}
		return s.readBlob(ctx, bufio.NewReader(content))
	})
	return err
}

// measure returns the room that the files of a tar archive take, and calls visit with each. It reads r to its end, where a compressed
// stream has its checksum.
func (s *survey) measure(ctx context.Context, r io.Reader, visit func(*tar.Header, io.Reader) error) (total Space, err error) {
	for archive := tar.NewReader(r); ctx.Err() == nil; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, r)
			return total, err
		} else if err != nil {
			return total, err
		}
		if total = total.plus(fileSpace(min(h.Size, s.disk+1))); total.Bytes > s.disk {
			return total, errBeyondDisk
		}
		if err := visit(h, archive); err != nil {
			return total, err
		}
	}
	return total, ctx.Err()
}

// readBlob tells layers and the images' configurations by their content: their names are digests.
func (s *survey) readBlob(ctx context.Context, blob *bufio.Reader) error {
	if head, _ := blob.Peek(2); bytes.Equal(head, []byte(`{"`)) || bytes.Equal(bytes.TrimSpace(head), []byte("{")) {
		s.readConfig(blob)
		return nil
	}
	plain, err := compression.DecompressStream(blob)
	if err != nil {
		return err
	}
	defer plain.Close()
	hash := digest.Canonical.Digester()
	size, err := s.measure(ctx, io.TeeReader(plain, hash.Hash()), func(*tar.Header, io.Reader) error { return nil })
	if err != nil && size == (Space{}) && !errors.Is(err, errBeyondDisk) {
		return nil // no layer; if the archive itself is at fault, its next header shows that
	}
	s.layers[hash.Digest()] = size
	return err
}

func (s *survey) readConfig(blob io.Reader) {
	var config struct {
		oci.Platform
		RootFS oci.RootFS `json:"rootfs"`
	}
	if json.NewDecoder(io.LimitReader(blob, maxImageConfig)).Decode(&config) != nil || config.RootFS.Type == "" {
		return
	}
	// A variant such as amd64/v3 is left to containerd, which knows what the archive's index says.
	if config.OS != "" && !platforms.Default().Match(oci.Platform{OS: config.OS, Architecture: config.Architecture}) {
		s.foreign = true
		return
	}
	s.images = append(s.images, config.RootFS.DiffIDs)
}
