package signing

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofrs/flock"

	"github.com/theupdateframework/go-tuf/v2/metadata"
)

// edition is the metadata of a release directory, as they are and, of what was
// signed anew, as they become.
//
// Machines read while it is written. So each file that others name has a name
// of its own, and timestamp.json, which leads to them, follows them. New root
// metadata come last of all: until a machine has them it goes by those before,
// so everything is signed by the keys of both, as far as the older ones are
// still there.
type edition struct {
	keys    *Keys
	now     time.Time
	since   int   // index of the oldest root metadata that a machine may go by meanwhile
	version int64 // of what is signed

	timestamp *metadata.Metadata[metadata.TimestampType]
	snapshot  *metadata.Metadata[metadata.SnapshotType]
	targets   *metadata.Metadata[metadata.TargetsType]

	files []file // to be written, in this order
}

// file is one of the directory's metadata.
type file struct {
	name string
	data []byte
}

// ErrOtherKeys says that other keys signed a release directory. Its machines would refuse what these keys sign.
var ErrOtherKeys = errors.New("signed by other keys")

// Check returns an error if k must not sign the release directory dir: ErrOtherKeys, or that the directory has seen a key
// rotation that k lacks. A directory that is missing or empty passes. Check changes nothing.
func (k *Keys) Check(dir string) error {
	_, _, err := k.open(dir, time.Time{})
	return err
}

func (k *Keys) otherKeys(dir, file string) error {
	return fmt.Errorf("%s is %w than those in %s (see its %s), and its machines trust only those: "+
		"give the directory's own keys with --keys, or use another directory for machines that are installed with these", dir, ErrOtherKeys, k.dir, file)
}

// open reads the metadata of a release directory; there says whether it has any. It refuses a directory that other keys signed.
func (k *Keys) open(dir string, now time.Time) (e *edition, there bool, err error) {
	e = &edition{keys: k, now: now, timestamp: metadata.Timestamp(), snapshot: metadata.Snapshot(), targets: metadata.Targets()}
	if e.since, err = k.since(dir); err != nil {
		return nil, false, err
	}
	if there, err = e.read(dir); err != nil {
		return nil, false, fmt.Errorf("read metadata of %s: %w", dir, err)
	}
	// The root metadata alone do not tell: they are written last, and may be missing.
	signedTargets := func(root *metadata.Metadata[metadata.RootType]) bool {
		return root.VerifyDelegate(metadata.TARGETS, e.targets) == nil
	}
	if there && !slices.ContainsFunc(k.parsed, signedTargets) {
		return nil, false, k.otherKeys(dir, "list of targets")
	}
	// Versions come from the clock, so that a directory that is made anew, from
	// nothing, is newer than what machines have seen; within a directory they rise
	// in any case.
	e.version = max(now.Unix(), e.timestamp.Signed.Version+1, e.snapshot.Signed.Version+1, e.targets.Signed.Version+1)
	return e, there, nil
}

// since finds the newest of k's root metadata that the directory has. Where it
// has none, no machine goes by any but the newest.
func (k *Keys) since(dir string) (int, error) {
	for n := 0; ; n++ {
		data, err := os.ReadFile(rootFile(filepath.Join(dir, "metadata"), int64(n+1)))
		switch {
		case errors.Is(err, fs.ErrNotExist) && n == 0:
			return len(k.roots) - 1, nil
		case errors.Is(err, fs.ErrNotExist):
			return n - 1, nil
		case err != nil:
			return 0, err
		case n == len(k.roots):
			return 0, fmt.Errorf("%s has version %d of root's metadata, which %s lacks: machines believe only the newest keys", dir, n+1, k.dir)
		case !bytes.Equal(data, k.roots[n]):
			return 0, k.otherKeys(dir, fmt.Sprintf("metadata/%d.root.json", n+1))
		}
	}
}

// read reads what timestamp.json leads to. It checks no signatures.
func (e *edition) read(dir string) (there bool, err error) {
	data, err := os.ReadFile(filepath.Join(dir, "metadata", "timestamp.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if e.timestamp, err = e.timestamp.FromBytes(data); err != nil {
		return false, err
	}
	if e.snapshot, err = readNamed(dir, "snapshot", e.timestamp.Signed.Meta["snapshot.json"], e.snapshot); err != nil {
		return false, err
	}
	e.targets, err = readNamed(dir, "targets", e.snapshot.Signed.Meta["targets.json"], e.targets)
	return err == nil, err
}

// readNamed reads the metadata of role that others name by m.
func readNamed[T metadata.Roles](dir, role string, m *metadata.MetaFiles, into *metadata.Metadata[T]) (*metadata.Metadata[T], error) {
	if m == nil {
		return nil, fmt.Errorf("no %s.json is named", role)
	}
	name := fmt.Sprintf("%d.%s.json", m.Version, role)
	data, err := os.ReadFile(filepath.Join(dir, "metadata", name))
	if err != nil {
		return nil, err
	}
	if err := m.VerifyLengthHashes(data); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return into.FromBytes(data)
}

func (e *edition) signAll() error {
	for _, sign := range []func() error{e.signTargets, e.signSnapshot, e.signTimestamp} {
		if err := sign(); err != nil {
			return err
		}
	}
	return nil
}

func (e *edition) signTargets() error {
	s := &e.targets.Signed
	s.Version, s.Expires = e.version, expiry(e.now, targetsLife)
	name := fmt.Sprintf("%d.targets.json", e.version)
	text, err := sign(e, metadata.TARGETS, name, e.targets)
	e.snapshot.Signed.Meta["targets.json"] = metaFile(e.version, text)
	return err
}

func (e *edition) signSnapshot() error {
	s := &e.snapshot.Signed
	s.Version, s.Expires = e.version, expiry(e.now, snapshotLife)
	name := fmt.Sprintf("%d.snapshot.json", e.version)
	text, err := sign(e, metadata.SNAPSHOT, name, e.snapshot)
	e.timestamp.Signed.Meta["snapshot.json"] = metaFile(e.version, text)
	return err
}

// signTimestamp comes last: it makes what was signed before count.
func (e *edition) signTimestamp() error {
	s := &e.timestamp.Signed
	s.Version, s.Expires = e.version, expiry(e.now, timestampLife)
	if _, err := sign(e, metadata.TIMESTAMP, "timestamp.json", e.timestamp); err != nil {
		return err
	}
	for i, root := range e.keys.roots {
		e.files = append(e.files, file{fmt.Sprintf("%d.root.json", i+1), root})
	}
	return nil
}

// sign signs m and adds it to the files to be written.
func sign[T metadata.Roles](e *edition, role, name string, m *metadata.Metadata[T]) ([]byte, error) {
	if !e.keys.has(role) {
		return nil, fmt.Errorf("sign %s: its key is not in %s", role, e.keys.dir)
	}
	m.ClearSignatures()
	for _, s := range e.keys.signers(role, e.since) {
		if _, err := m.Sign(s); err != nil {
			return nil, fmt.Errorf("sign %s: %w", role, err)
		}
	}
	text, err := m.ToBytes(true)
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", role, err)
	}
	e.files = append(e.files, file{name, text})
	return text, nil
}

func metaFile(version int64, data []byte) *metadata.MetaFiles {
	sum := sha256.Sum256(data)
	return &metadata.MetaFiles{Version: version, Length: int64(len(data)), Hashes: metadata.Hashes{"sha256": sum[:]}}
}

func (e *edition) write(dir string) error {
	for _, f := range e.files {
		if err := write(filepath.Join(dir, "metadata", f.name), f.data); err != nil {
			return err
		}
	}
	return nil
}

// lock keeps others from signing the directory's state meanwhile: a renewal by
// cron and a new release would each undo the other.
func lock(dir string) (unlock func() error, err error) {
	if _, err := os.Stat(dir); err != nil {
		return nil, err
	}
	l := flock.New(dir, flock.SetFlag(os.O_RDONLY))
	_ = l.Lock() // some network file systems have no such locks: there the operator must know
	return l.Unlock, nil
}
