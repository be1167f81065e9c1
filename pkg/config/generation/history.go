package generation

import (
	"fmt"
	"slices"

	"github.com/cairn-os/cairn/pkg/config"
)

// History is the generations that a machine keeps, as a release with that Schema reads them.
type History struct {
	All    []Generation // the newest first
	Schema int
}

// History returns the generations of s. Like List, it returns those that it can read also after an error.
func (s Store) History() (History, error) {
	all, err := s.List()
	return History{all, s.Schema}, err
}

func (h History) index(number int) int {
	return slices.IndexFunc(h.All, func(g Generation) bool { return g.Number == number })
}

// Config returns the configuration of a generation.
func (h History) Config(number int) (*config.Config, error) {
	i := h.index(number)
	if i < 0 {
		return nil, fmt.Errorf("generation %d is not kept; see 'cairnctl config generations'", number)
	}
	if g := h.All[i]; g.Schema > h.Schema {
		return nil, fmt.Errorf("generation %d was kept by the newer release %s, which this one cannot read", g.Number, g.Release)
	}
	c, _, err := config.MergeKept(h.All[i].Sources)
	return c, err
}

// Current returns inUse if that generation is kept, and else the newest. It returns 0 if there is none.
func (h History) Current(inUse int) int {
	if len(h.All) == 0 {
		return 0
	}
	return h.All[max(h.index(inUse), 0)].Number
}

// BeforeNewest returns the generation before the newest, or the only one. It returns 0 if there is none.
func (h History) BeforeNewest() int {
	if len(h.All) == 0 {
		return 0
	}
	return h.All[min(1, len(h.All)-1)].Number
}

// Changes describes how much a generation differs from the one before it.
func (h History) Changes(number int) string {
	c, err := h.Config(number)
	if err != nil {
		return "cannot be read by this release"
	}
	earlier := h.All[h.index(number)+1:]
	if len(earlier) == 0 {
		return fmt.Sprintf("%d settings", len(c.Settings()))
	}
	before, err := h.Config(earlier[0].Number)
	if err != nil {
		return "unknown"
	}
	return fmt.Sprintf("%d lines", len(config.Difference(before, c)))
}
