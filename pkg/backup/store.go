package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/cairn-os/cairn/pkg/cluster/atrest"
)

// checkStore reads every key of the snapshot in file, and decrypts every Secret.
func (c *Contents) checkStore(file string, keys atrest.Keys) error {
	err := walkStore(file, func(kv *mvccpb.KeyValue) error {
		c.Objects++
		c.Revision = max(c.Revision, kv.ModRevision)
		encrypted, err := keys.Check(string(kv.Key), kv.Value)
		if err != nil {
			return fmt.Errorf("the backup lacks its keys: %w", err)
		}
		if encrypted {
			c.Secrets++
		}
		return nil
	})
	if err == nil && c.Secrets == 0 {
		return errors.New("the store in the backup has no encrypted Secret, so its cluster had not started yet")
	}
	return err
}

// Secrets calls visit with each Secret of a namespace. file is the backup's snapshot, which Unpack writes before the first volume.
func (b *Reader) Secrets(file, namespace string, visit func(atrest.Secret)) error {
	keys, err := b.Keys.secretKeys()
	if err != nil {
		return err
	}
	return walkStore(file, func(kv *mvccpb.KeyValue) error {
		s, err := keys.Secret(namespace, string(kv.Key), kv.Value)
		if s != nil {
			visit(*s)
		}
		return err
	})
}

// PersistentVolumes returns the names of those in the snapshot in file.
func PersistentVolumes(file string) (names []string, err error) {
	err = walkStore(file, func(kv *mvccpb.KeyValue) error {
		if name, ok := bytes.CutPrefix(kv.Key, []byte("/registry/persistentvolumes/")); ok {
			names = append(names, string(name))
		}
		return nil
	})
	return names, err
}

// walkStore calls visit with each key of the snapshot in file. It uses bbolt because the store's own reader links Kubernetes and dqlite,
// which a workstation's cairnctl does not have. pkg/store/snapshot/DESIGN.md describes the format.
func walkStore(file string, visit func(*mvccpb.KeyValue) error) error {
	if err := checkHash(file); err != nil { // first: bbolt believes what it reads
		return fmt.Errorf("%w: %s: %w", ErrDamaged, StoreEntry, err)
	}
	db, err := bbolt.Open(file, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrDamaged, StoreEntry, err)
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket([]byte("key"))
		if bucket == nil {
			return fmt.Errorf("%w: %s has no keys", ErrDamaged, StoreEntry)
		}
		return bucket.ForEach(func(_, value []byte) error {
			var kv mvccpb.KeyValue
			if err := proto.Unmarshal(value, &kv); err != nil {
				return fmt.Errorf("%w: %s: %w", ErrDamaged, StoreEntry, err)
			}
			return visit(&kv)
		})
	})
}

// checkHash compares a snapshot with the SHA-256 at its end.
func checkHash(file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	hash := sha256.New()
	if _, err := io.CopyN(hash, f, max(0, info.Size()-sha256.Size)); err != nil {
		return err
	}
	want, err := io.ReadAll(f)
	if err == nil && !bytes.Equal(hash.Sum(nil), want) {
		return errors.New("it does not match its SHA-256")
	}
	return err
}
