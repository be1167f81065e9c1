package lane

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Choice says which tests a run has. The zero value is the gate.
type Choice struct {
	Set   Set    // empty means the gate, or with Run every set
	Shard Shard  // of Set
	Lane  Lane   // empty means all
	Run   string // a pattern of "go test -run"; empty means all
}

// Of returns the chosen tests. A choice of none is an error.
func (c Choice) Of(all []Test) ([]Test, error) {
	top, _, _ := strings.Cut(c.Run, "/")
	name, err := regexp.Compile(top)
	switch {
	case err != nil:
		return nil, fmt.Errorf("--run: %w", err)
	case !slices.Contains([]Set{"", GateSet, LongSet, ReleaseSet}, c.Set):
		return nil, fmt.Errorf("%q is no set: want gate, long or release; --lane and --run choose a part of one", c.Set)
	case c.Lane != "" && !slices.Contains(Lanes, c.Lane):
		return nil, fmt.Errorf("--lane %s: want one of %s", c.Lane, Names())
	case c.Shard != Shard{} && c.Set != LongSet && c.Set != ReleaseSet:
		return nil, errors.New("--shard is for the sets long and release")
	}
	chosen := slices.Clone(all)
	if c.Set != "" || c.Run == "" {
		chosen = slices.DeleteFunc(chosen, func(t Test) bool { return t.Set != cmp.Or(c.Set, GateSet) })
	}
	chosen = slices.DeleteFunc(c.Shard.of(chosen), func(t Test) bool {
		return t.Lane != cmp.Or(c.Lane, t.Lane) || !name.MatchString(t.Name)
	})
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no test matches %s; --run without a set looks in all sets", c)
	}
	return chosen, nil
}

// String returns the choice as it is typed.
func (c Choice) String() string {
	words := []string{string(c.Set)}
	if c.Set == "" && c.Run == "" {
		words[0] = string(GateSet)
	}
	for _, flag := range [][2]string{{"--shard", c.Shard.String()}, {"--lane", string(c.Lane)}, {"--run", c.Run}} {
		if flag[1] != "" {
			words = append(words, flag[:]...)
		}
	}
	return strings.TrimSpace(strings.Join(words, " "))
}

// lints reports whether the run includes the linter, which is a part of the gate's unit lane.
func (c Choice) lints() bool {
	return cmp.Or(c.Set, GateSet) == GateSet && cmp.Or(c.Lane, Unit) == Unit && c.Run == ""
}

// pattern returns the -run pattern for exactly these tests, and for the subtests that c names.
func (c Choice) pattern(tests []Test) string {
	var names []string
	for _, t := range tests {
		names = append(names, t.Name)
	}
	pattern := "^(" + strings.Join(names, "|") + ")$"
	if _, subtests, ok := strings.Cut(c.Run, "/"); ok {
		pattern += "/" + subtests
	}
	return pattern
}

// Shard is part Index of Count parts, counted from 1. The zero value is the whole. A *Shard is the value of a flag.
type Shard struct{ Index, Count int }

// Set parses "I/N".
func (s *Shard) Set(text string) error {
	index, count, _ := strings.Cut(text, "/")
	i, errIndex := strconv.Atoi(index)
	n, errCount := strconv.Atoi(count)
	if errors.Join(errIndex, errCount) != nil || i < 1 || i > n {
		return errors.New("want I/N with I from 1 to N, such as 3/22")
	}
	*s = Shard{i, n}
	return nil
}

func (s *Shard) String() string {
	if s.Count == 0 {
		return ""
	}
	return fmt.Sprintf("%d/%d", s.Index, s.Count)
}

// Type names the flag's value in the help.
func (*Shard) Type() string { return "I/N" }

// of returns the shard's tests. Each test, the longest first, goes to the shard that has the fewest minutes so far.
func (s *Shard) of(all []Test) (own []Test) {
	if s.Count == 0 {
		return all
	}
	load := make([]Minutes, min(s.Count, len(all)))
	for _, t := range slices.SortedStableFunc(slices.Values(all), func(a, b Test) int { return cmp.Compare(b.Minutes, a.Minutes) }) {
		least := slices.Index(load, slices.Min(load))
		load[least] += t.Minutes
		if least == s.Index-1 {
			own = append(own, t)
		}
	}
	return own
}

// Sum returns the minutes of all tests.
func Sum(tests []Test) (sum Minutes) {
	for _, t := range tests {
		sum += t.Minutes
	}
	return sum
}
