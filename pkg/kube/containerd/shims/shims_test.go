package shims

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// machine is a runtime in which every pod starts, unless a test says otherwise.
type machine struct {
	Placer
	pods    []*runtimeapi.PodSandbox
	hanging string
}

func newMachine() *machine {
	m := &machine{}
	m.Hangs = func(group string) bool { return group == m.hanging }
	return m
}

func (m *machine) ListPodSandbox(context.Context, *runtimeapi.ListPodSandboxRequest) (*runtimeapi.ListPodSandboxResponse, error) {
	return &runtimeapi.ListPodSandboxResponse{Items: m.pods}, nil
}

func podConfig(name string) *runtimeapi.PodSandboxConfig {
	return &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Namespace: "shop", Name: name}}
}

// start returns the group of a new pod.
func (m *machine) start(t *testing.T, c *runtimeapi.PodSandboxConfig) string {
	t.Helper()
	err := m.Run(t.Context(), m, c, func() error {
		m.pods = append(m.pods, &runtimeapi.PodSandbox{Metadata: c.Metadata, Annotations: c.Annotations})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return c.Annotations[Annotation]
}

// fill starts one pod in each group, and returns the groups.
func (m *machine) fill(t *testing.T) (all []string) {
	t.Helper()
	for i := range groups {
		all = append(all, m.start(t, podConfig(fmt.Sprint("app", i, "-0"))))
	}
	return all
}

func TestPodsAreSpread(t *testing.T) {
	m := newMachine()
	sizes, tills := map[string]int{}, map[string]int{}
	// Taking turns alone would put all tills into one group.
	for i := range groups * groups {
		if i%groups == 0 {
			group := m.start(t, podConfig(fmt.Sprint("till-5d9c7b-", i)))
			sizes[group]++
			tills[group]++
		} else {
			sizes[m.start(t, podConfig(fmt.Sprint("app", i, "-0")))]++
		}
	}
	if len(sizes) != groups || len(tills) != groups || slices.Max(slices.Collect(maps.Values(sizes))) > groups+1 {
		t.Errorf("pods by group %v, tills %v; want %d groups of about one size, with a till in each", sizes, tills, groups)
	}
}

func TestPodsThatStartTogetherAreSpread(t *testing.T) {
	m := newMachine()
	sizes := map[string]int{}
	var start func(left int) error
	start = func(left int) error {
		if left == 0 {
			return nil
		}
		c := podConfig(fmt.Sprint("till-", left))
		return m.Run(t.Context(), m, c, func() error {
			sizes[c.Annotations[Annotation]]++
			return start(left - 1)
		})
	}
	if err := start(3 * groups); err != nil {
		t.Fatal(err)
	}
	if got, want := slices.Collect(maps.Values(sizes)), slices.Repeat([]int{3}, groups); !slices.Equal(got, want) || len(m.starting) > 0 {
		t.Errorf("groups of %v pods, %d still starting; want %v and none", got, len(m.starting), want)
	}
}

func TestPodCannotChooseItsGroup(t *testing.T) {
	m := newMachine()
	victim := m.start(t, podConfig("till-0"))
	c := podConfig("thief")
	c.Annotations = map[string]string{Annotation: victim}
	if got := m.start(t, c); got == victim {
		t.Error("the pod got the group that it asked for")
	}
}

func TestNoPodJoinsAShimThatHangs(t *testing.T) {
	m := newMachine()
	m.hanging = m.fill(t)[0]
	for i := range 3 * groups {
		if m.start(t, podConfig(fmt.Sprint("till-", i))) == m.hanging {
			t.Fatalf("pod %d has joined the shim that hangs", i)
		}
	}
}

func TestFailedStart(t *testing.T) {
	failure := errors.New("failure")
	for name, tt := range map[string]struct {
		full, othersEnd bool
		attempts        int
	}{
		"in a new group":                 {false, true, 1},
		"beside other pods":              {true, false, 1},
		"the shim's last pod ended then": {true, true, 2},
	} {
		m := newMachine()
		if tt.full {
			m.fill(t)
		}
		c, tried := podConfig("till-0"), map[string]bool{}
		err := m.Run(t.Context(), m, c, func() error {
			tried[c.Annotations[Annotation]] = true
			if tt.othersEnd {
				m.pods = nil
			}
			return failure
		})
		if !errors.Is(err, failure) || len(tried) != tt.attempts {
			t.Errorf("%s: Run() = %v after %d groups; want the failure after %d", name, err, len(tried), tt.attempts)
		}
	}
}
