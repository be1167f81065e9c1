package control

import (
	"maps"
	"slices"
	"strings"
	"sync"
)

// warnings joins what several parts of a running control plane report into its one line of status.
type warnings struct {
	say func(string)

	mu    sync.Mutex
	texts map[string]string // by topic
}

func newWarnings(say func(string)) *warnings { return &warnings{say: say, texts: map[string]string{}} }

// about returns a function that sets the warning about topic. An empty text ends it.
func (w *warnings) about(topic string) func(text string) {
	return func(text string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.texts[topic] == text {
			return
		}
		w.texts[topic] = text
		if text == "" {
			delete(w.texts, topic)
		}
		w.say(strings.Join(slices.Sorted(maps.Values(w.texts)), "; "))
	}
}
