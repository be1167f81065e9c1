package problem

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Dir has a file for each process with the problems that it knows. It is in memory, so a full disk does not hide them. The status reads
// the files, so it needs no answer from a process that is starting or has ended.
const Dir = layout.RunDir + "/problems"

// Board is the present problems of one process. It may be used concurrently. The zero value keeps them in memory, and a nil Board
// drops them.
type Board struct {
	path string
	log  *slog.Logger

	mu     sync.Mutex
	topics map[string]List
	before List // what the last instance of the process left
}

// NewBoard returns the empty Board of a process, which it keeps in dir.
func NewBoard(dir, process string, log *slog.Logger) *Board {
	b := &Board{path: filepath.Join(dir, process+".json"), log: log}
	b.before, _ = Read(dir, process) // it only says since when a problem lasts
	b.write()
	return b
}

// Set replaces the problems of a topic, which is any name that the reporting part chooses. No problems end the topic. A problem without
// Since counts from when its code and object were first set.
func (b *Board) Set(topic string, problems ...Problem) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	next := List(problems).Continuing(slices.Concat(b.before, b.topics[topic]))
	for i, p := range next {
		if p.Since.IsZero() {
			next[i] = p.From(time.Now())
		}
	}
	b.before = slices.DeleteFunc(b.before, func(old Problem) bool { return next.Has(old.Code) })
	if slices.Equal(next, b.topics[topic]) {
		return
	}
	if b.topics == nil {
		b.topics = map[string]List{}
	}
	if b.topics[topic] = next; len(next) == 0 {
		delete(b.topics, topic)
	}
	b.write()
}

// List returns the problems of all topics.
func (b *Board) List() List {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.list()
}

func (b *Board) list() (all List) {
	for _, topic := range slices.Sorted(maps.Keys(b.topics)) {
		all = append(all, b.topics[topic]...)
	}
	return all
}

func (b *Board) write() {
	if b.path == "" {
		return
	}
	data, err := json.Marshal(b.list())
	if err == nil {
		err = os.MkdirAll(filepath.Dir(b.path), 0o700)
	}
	if err == nil {
		err = atomicfile.Write(b.path, data, 0o600)
	}
	if err != nil {
		b.log.Error("the status does not get this process's problems", "error", err)
	}
}

// Read returns the problems on the Board of a process. A process without one has none.
func Read(dir, process string) (List, error) {
	data, err := os.ReadFile(filepath.Join(dir, process+".json"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var l List
	if err == nil {
		err = json.Unmarshal(data, &l)
	}
	if err != nil {
		return nil, fmt.Errorf("read the problems of %s: %w", process, err)
	}
	return l, nil
}
