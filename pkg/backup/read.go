package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// Errors of Open and Unpack.
var (
	ErrNotBackup = errors.New("not a backup of Cairn")
	ErrSnapshot  = errors.New("this is a bare snapshot of the store, not a backup: it lacks the cluster's keys. " +
		"Only a server of its own cluster can use it, with `cairnctl store restore`")
	ErrWrongKey = errors.New("the key or passphrase does not decrypt this backup")
	ErrDamaged  = errors.New("the backup is damaged or cut short")
	// errSavedAsText cannot be undone: the bytes that were no characters are lost.
	errSavedAsText = fmt.Errorf("%w: it was saved as text, as PowerShell's > does; make it again with --output-file, and copy it as a file", ErrDamaged)
)

// Limits of the entries that Open keeps in memory, in bytes. A few bytes of zstd unpack to any size.
const (
	maxEssentials = 16 << 20  // all together
	maxHeader     = 4 << 20   // also that of the configuration
	maxKeyFile    = 256 << 10 // also that of the membership
)

// maxListed limits each list of the Header.
const maxListed = 10_000

// Reader reads a backup from front to back.
type Reader struct {
	Header Header
	Config []byte
	// Membership and Keys are those of a server, if Header.Cluster is true. The keys are complete.
	Membership *membership.Membership
	Keys       ClusterKeys

	volumes map[string]Volume // those of Header, by name
	stream  io.Reader         // decrypted and decompressed
	archive *tar.Reader
	next    *tar.Header // the first entry that Open did not take; nil at the end
}

// Open decrypts a backup, and reads and checks its description and keys. It also takes one that the age command has decrypted.
// Only Unpack shows whether the rest is whole.
func Open(r io.Reader, ids Identities) (*Reader, error) {
	plain, err := decrypt(r, ids)
	if err != nil {
		return nil, err
	}
	// With a concurrency of 1 the decoder starts no goroutine, and need not be closed.
	stream, err := zstd.NewReader(plain, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8*window))
	if err != nil {
		return nil, err
	}
	b := &Reader{stream: damageReader{stream}, Keys: ClusterKeys{}}
	b.archive = tar.NewReader(b.stream)
	if err := b.readEssentials(); err != nil {
		return nil, err
	}
	return b, nil
}

// decrypt tells the kinds of files apart by their first bytes.
func decrypt(r io.Reader, ids Identities) (io.Reader, error) {
	const boltMagicAt = 16 // behind the header of bbolt's first page
	in := bufio.NewReader(r)
	head, err := in.Peek(boltMagicAt + 4)
	switch {
	case errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%w: it has %d bytes", ErrNotBackup, len(head))
	case err != nil:
		return nil, err
	case bytes.HasPrefix(head, []byte("\x28\xb5\x2f\xfd")): // zstd
		return in, nil
	case bytes.HasPrefix(head[boltMagicAt:], []byte("\xed\xda\x0c\xed")):
		return nil, ErrSnapshot
	case bytes.HasPrefix(head, []byte("age-encryption.org/")):
	case bytes.HasPrefix(usertext.Decode(head), []byte("age-encr")):
		return nil, errSavedAsText
	default:
		return nil, ErrNotBackup
	}
	plain, err := age.Decrypt(in, ids...)
	debug.FreeOSMemory() // that of scrypt
	var noMatch *age.NoIdentityMatchError
	switch {
	case errors.As(err, &noMatch) && slices.Contains(noMatch.StanzaTypes, "scrypt"):
		return nil, fmt.Errorf("%w, which is encrypted to a passphrase", ErrWrongKey)
	case errors.As(err, &noMatch):
		return nil, fmt.Errorf("%w, which is encrypted to public keys (%s)", ErrWrongKey, strings.Join(noMatch.StanzaTypes, ", "))
	case err != nil:
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	return plain, nil
}

// damageReader marks the errors of decryption and decompression.
type damageReader struct{ r io.Reader }

func (d damageReader) Read(p []byte) (int, error) {
	n, err := d.r.Read(p)
	switch {
	case err == nil || err == io.EOF:
	case errors.Is(err, zstd.ErrMagicMismatch):
		err = ErrNotBackup
	default:
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return n, err
}

func (b *Reader) advance() (err error) {
	b.next, err = b.archive.Next()
	switch {
	case err == io.EOF:
		return nil
	case errors.Is(err, tar.ErrHeader) || err == io.ErrUnexpectedEOF:
		return ErrNotBackup
	case err == nil && !isPlain(b.next.Name):
		return fmt.Errorf("%w: it has an entry %q", ErrNotBackup, b.next.Name)
	}
	return err
}

// isPlain reports whether name is a relative path without "." and "..". Unlike fs.ValidPath it allows names that are not UTF-8,
// which a volume may have.
func isPlain(name string) bool {
	return filepath.IsLocal(name) && path.Clean(name) == strings.TrimSuffix(name, "/")
}

func (b *Reader) readEssentials() error {
	files := map[string][]byte{}
	for left := int64(maxEssentials); ; {
		if err := b.advance(); err != nil {
			return err
		}
		if b.next == nil || !isEssential(b.next.Name) {
			return b.takeEssentials(files)
		}
		const perEntry = 512
		limit := int64(maxKeyFile)
		if b.next.Name == headerEntry || b.next.Name == configEntry {
			limit = maxHeader
		}
		if left -= min(b.next.Size, limit) + perEntry; left < 0 || b.next.Size > limit {
			return fmt.Errorf("%w: %s is too large", ErrNotBackup, b.next.Name)
		}
		data, err := io.ReadAll(b.archive)
		if err != nil {
			return err
		}
		files[b.next.Name] = data
	}
}

func isEssential(name string) bool {
	return slices.Contains([]string{headerEntry, configEntry, membershipEntry}, name) || isClusterKey(name)
}

func (b *Reader) takeEssentials(files map[string][]byte) (err error) {
	if err := checkHeaderSize(files[headerEntry]); err != nil {
		return fmt.Errorf("%w: %w", ErrNotBackup, err)
	}
	if json.Unmarshal(files[headerEntry], &b.Header) != nil {
		return ErrNotBackup
	}
	if err := b.Header.check(); err != nil {
		return err
	}
	b.Config, b.volumes = files[configEntry], map[string]Volume{}
	for _, v := range b.Header.Volumes {
		b.volumes[v.Name] = v
	}
	if !b.Header.Cluster {
		return nil
	}
	for name, data := range files {
		if isClusterKey(name) {
			b.Keys[name] = data
		}
	}
	if err := b.Keys.Check(); err != nil {
		return fmt.Errorf("the backup lacks its keys: %w", err)
	}
	if b.Membership, err = membership.Decode(files[membershipEntry]); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrDamaged, membershipEntry, err)
	}
	return nil
}

// checkHeaderSize returns an error if the JSON of a Header is beyond the limits. It takes no memory for the entries of its lists.
func checkHeaderSize(data []byte) error {
	if len(data) > maxHeader {
		return fmt.Errorf("%s has more than %d MiB", headerEntry, maxHeader>>20)
	}
	var lists struct {
		Members, Volumes, Warnings, Recipients shortList
		StaticPods                             shortList `json:"static_pods"`
		LeftOut                                shortList `json:"left_out"`
	}
	if err := json.Unmarshal(data, &lists); err != nil {
		return fmt.Errorf("%s: %w", headerEntry, err)
	}
	return nil
}

// shortList takes any JSON array of at most maxListed entries.
type shortList struct{}

func (shortList) UnmarshalJSON(data []byte) error {
	var entries []skipped
	err := json.Unmarshal(data, &entries)
	if len(entries) > maxListed {
		return fmt.Errorf("it lists more than %d volumes, members or warnings", maxListed)
	}
	return err
}

// skipped takes any JSON value.
type skipped struct{}

func (skipped) UnmarshalJSON([]byte) error { return nil }

func (h Header) check() error {
	if h.Format > format {
		return fmt.Errorf("release %s made this backup in a newer format: use that release or a later one", h.Release)
	}
	if h.Format < 1 || h.Node == "" {
		return ErrNotBackup
	}
	for _, v := range h.Volumes {
		if err := v.Check(); err != nil {
			return fmt.Errorf("%w: %w", ErrNotBackup, err)
		}
	}
	return nil
}

// Contents is what Unpack found.
type Contents struct {
	Revision  int64 `json:"revision,omitempty"` // of the store's snapshot
	Objects   int   `json:"objects"`            // keys of the store
	Secrets   int   `json:"secrets"`            // that were decrypted
	Manifests int   `json:"manifests"`          // files
	Static    int   `json:"static"`             // files
}

// VolumeFunc takes an entry of a volume. name is its path inside the volume, "." for the volume's directory.
type VolumeFunc func(v Volume, name string, h *tar.Header, content io.Reader) error

// Unpack reads the rest of the backup. It writes manifests, static charts, static pods and the store's snapshot below dir, and passes the
// volumes' entries to volume, unless that is nil. It succeeds only if the file is whole to its last byte, the snapshot matches its
// hash, and the keys decrypt every Secret.
func (b *Reader) Unpack(ctx context.Context, dir string, volume VolumeFunc) (c Contents, err error) {
	err = b.readRest(ctx, volume, func(name string) error {
		switch {
		case strings.HasPrefix(name, ManifestsDir+"/"):
			c.Manifests++
		case strings.HasPrefix(name, StaticDir+"/"):
			c.Static++
		case strings.HasPrefix(name, StaticPodsDir+"/"):
		case name != StoreEntry:
			return fmt.Errorf("%w: it has an entry %q", ErrNotBackup, name)
		case b.next.Size != b.Header.StoreBytes: // a restore has made sure of room for those
			return fmt.Errorf("%w: %s has %d bytes instead of %d", ErrDamaged, name, b.next.Size, b.Header.StoreBytes)
		}
		return b.save(dir)
	})
	if err != nil || !b.Header.Cluster || b.Header.StoreBytes == 0 {
		return c, err
	}
	keys, err := b.Keys.secretKeys()
	if err != nil {
		return c, err
	}
	err = c.checkStore(filepath.Join(dir, StoreEntry), keys)
	return c, err
}

// UnpackVolumes reads the rest of the backup, and passes the volumes' entries to volume. It writes no file. It succeeds only if the backup is
// whole to its last byte.
func (b *Reader) UnpackVolumes(ctx context.Context, volume VolumeFunc) error {
	return b.readRest(ctx, volume, func(string) error { return nil })
}

// readRest calls other with the name of each entry that is not a volume's.
func (b *Reader) readRest(ctx context.Context, volume VolumeFunc, other func(name string) error) (err error) {
	seen := map[string]bool{}
	for b.next != nil {
		if err := ctx.Err(); err != nil {
			return err
		}
		if strings.HasPrefix(b.next.Name, VolumesDir+"/") {
			err = b.passVolume(volume, seen)
		} else {
			err = other(b.next.Name)
		}
		if err == nil {
			err = b.advance()
		}
		if err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, b.stream); err != nil { // age and zstd check their ends
		return err
	}
	for _, v := range b.Header.Volumes {
		if !seen[v.Name] {
			return fmt.Errorf("%w: the files of the claim %s are missing", ErrDamaged, v)
		}
	}
	return nil
}

func (b *Reader) passVolume(volume VolumeFunc, seen map[string]bool) error {
	volumeName, inside, _ := strings.Cut(strings.TrimPrefix(b.next.Name, VolumesDir+"/"), "/")
	v, listed := b.volumes[volumeName]
	if !listed {
		return fmt.Errorf("%w: it has an entry %q", ErrNotBackup, b.next.Name)
	}
	seen[volumeName] = true
	if volume == nil {
		return nil
	}
	return volume(v, path.Clean(inside), b.next, b.archive)
}

// save writes the current entry as a file below dir.
func (b *Reader) save(dir string) error {
	to := filepath.Join(dir, b.next.Name)
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, b.archive)
	return errors.Join(err, f.Close())
}
