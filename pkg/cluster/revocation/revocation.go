// Package revocation keeps on a server's disk who was put out of its cluster.
//
// The store has the same, but it can go back in time: by a backup, a snapshot, a rollback or a recovery. So each server copies all
// revocations from the store into a List, and applies those that the store lacks before it admits anybody. A revocation is never taken
// back, so it does no harm to apply it late or twice, and the lists of several servers need not agree.
//
// The package does not link Kubernetes. Packages join and access read and write the objects.
package revocation

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// FileName is that of the List in a server's directory.
const FileName = "revocations.json"

// KeepExpired is how long a revocation outlives its kubeconfig or token. A clock that is ahead must not end it.
const KeepExpired = 90 * 24 * time.Hour

// Kind says what was revoked.
type Kind string

// The kinds.
const (
	Kubeconfig Kind = "kubeconfig"
	Token      Kind = "token"
	Node       Kind = "node"
)

// Revocation is a revoked kubeconfig, a revoked join token, or the removal of a node.
type Revocation struct {
	Kind    Kind      `json:"kind"`
	ID      string    `json:"id"` // of the kubeconfig, of the token, or of this removal
	Time    time.Time `json:"time"`
	Expires time.Time `json:"expires,omitzero"` // when the kubeconfig or the token ends by itself; zero: never

	// Of a kubeconfig, for its record.
	User   string    `json:"user,omitempty"`
	Groups []string  `json:"groups,omitempty"`
	CA     string    `json:"ca,omitempty"`
	Issued time.Time `json:"issued,omitzero"`

	// Of a node.
	Node     string `json:"node,omitempty"`
	Identity string `json:"identity,omitempty"` // empty if the machine is still a member under another name
	// Tokens are the IDs of the join tokens that existed at the removal. A token of the config file keeps its ID when its secret
	// changes, so its value is that secret, encrypted by package serverkey.
	Tokens map[string][]byte `json:"tokens,omitempty"`
}

// Obsolete reports whether what r revokes has expired long ago.
func (r Revocation) Obsolete(now time.Time) bool {
	return !r.Expires.IsZero() && now.Sub(r.Expires) > KeepExpired
}

type key struct {
	kind Kind
	id   string
}

// List is the revocations that a server knows. Its methods may be called at any time.
type List struct {
	path string

	mu      sync.Mutex
	all     map[key]Revocation
	unsaved bool
}

// Open reads the List at path. A missing file is an empty List. After an error the List is empty too, and Save replaces the file.
func Open(path string) (*List, error) {
	l := &List{path: path, all: map[key]Revocation{}}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return l, nil
	}
	var all []Revocation
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil {
		l.unsaved = true
		return l, fmt.Errorf("read %s: %w", path, err)
	}
	for _, r := range all {
		l.all[key{r.Kind, r.ID}] = r
	}
	return l, nil
}

// Add adds r in memory, unless the List has it.
func (l *List) Add(r Revocation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, has := l.all[key{r.Kind, r.ID}]; !has {
		l.all[key{r.Kind, r.ID}], l.unsaved = r, true
	}
}

// Has reports whether the List has a revocation.
func (l *List) Has(kind Kind, id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, has := l.all[key{kind, id}]
	return has
}

// Current returns the revocations that are not obsolete, the oldest first.
func (l *List) Current(now time.Time) []Revocation {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := slices.SortedFunc(maps.Values(l.all), func(a, b Revocation) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
	})
	return slices.DeleteFunc(all, func(r Revocation) bool { return r.Obsolete(now) })
}

// Save writes the current revocations durably, if any were added. Do not call it twice at a time.
func (l *List) Save(now time.Time) error {
	if !l.setUnsaved(false) {
		return nil
	}
	data, err := json.Marshal(l.Current(now))
	if err == nil {
		err = atomicfile.Write(l.path, data, 0o600) // without the lock, for which each request of a kubeconfig waits
	}
	if err != nil {
		l.setUnsaved(true)
	}
	return err
}

func (l *List) setUnsaved(unsaved bool) (was bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	was, l.unsaved = l.unsaved, unsaved
	return was
}
