package offline

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// FileName is the name of both copies of a record.
const FileName = "offline.json.gz"

// Files says where a node keeps its record. It has two copies. The one in memory is whole, and serves a process that restarts. The one
// on the disk serves the next boot.
type Files struct {
	Node   string
	CAFile string // the server CAs
	RunDir string // in memory
	Disk   string
	Keep   Keep
}

// Keep says what the copy on the disk holds.
type Keep int

const (
	// KeepNothing means that there is no such copy.
	KeepNothing Keep = iota
	// KeepNoSecrets leaves out Secrets.
	KeepNoSecrets
	// KeepAll keeps Secrets too.
	KeepAll
)

func (f Files) memory() string { return filepath.Join(f.RunDir, FileName) }

// cas returns the hashes of the CAs that the node trusts. The one that signs is first.
func (f Files) cas() ([]string, error) {
	certificates, err := cert.CertsFromFile(f.CAFile)
	var hashes []string
	for _, c := range certificates {
		sum := sha256.Sum256(c.Raw)
		hashes = append(hashes, hex.EncodeToString(sum[:]))
	}
	return hashes, err
}

// read returns the record at path if it is this node's.
func (f Files) read(path string) (record, error) {
	r, err := readRecord(path)
	if err != nil {
		return record{}, err
	}
	cas, err := f.cas()
	if err != nil {
		return record{}, err
	}
	if r.Node != f.Node || !slices.Contains(cas, r.CA) {
		return record{}, fmt.Errorf("%s belongs to another node or cluster", path)
	}
	return r, nil
}

// kept returns the part of r that the disk may hold.
func (f Files) kept(r record) record {
	if f.Keep == KeepAll {
		return r
	}
	return r.withoutSecrets()
}

// boot copies the record from the disk into memory, once in a boot: later the disk's may be older than what runs. It also removes from
// the disk what Keep no longer allows.
func (f Files) boot() error {
	if f.Keep == KeepNothing {
		return atomicfile.Remove(f.Disk)
	}
	mark, err := os.OpenFile(filepath.Join(f.RunDir, "offline-booted"), os.O_CREATE|os.O_EXCL, 0o600)
	first := err == nil
	if first {
		mark.Close()
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	r, err := f.read(f.Disk)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if kept := f.kept(r); !kept.sameAs(r) {
		r, err = kept, kept.write(f.Disk)
	}
	if first {
		err = errors.Join(err, r.write(f.memory()))
	}
	return err
}

// save writes each copy that differs from r, so an idle machine writes nothing.
func (f Files) save(r record) error {
	cas, err := f.cas()
	if err != nil {
		return err
	}
	r.CA, r.Written = cas[0], time.Now().UTC().Truncate(time.Second)
	update := func(path string, r record) error {
		if old, err := readRecord(path); err == nil && old.sameAs(r) {
			return nil
		}
		return r.write(path)
	}
	if err := update(f.memory(), r); err != nil || f.Keep == KeepNothing {
		return err
	}
	return update(f.Disk, f.kept(r))
}

// leave deletes the copy in memory before the kubelet follows a server. The pods may differ from it then, so a restart must not return to it.
func (f Files) leave() error {
	return errors.Join(atomicfile.Remove(f.memory()), os.WriteFile(f.serverMark(), nil, 0o600))
}

// hadServer reports whether the kubelet has followed a server in this boot.
func (f Files) hadServer() bool {
	_, err := os.Stat(f.serverMark())
	return err == nil
}

func (f Files) serverMark() string { return filepath.Join(f.RunDir, "offline-had-server") }

func (f Files) forget() error {
	return errors.Join(atomicfile.Remove(f.memory()), atomicfile.Remove(f.Disk))
}
