package runner

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// unreachable is a machine that refuses every command.
type unreachable struct {
	Machine
	console *Console
	ended   chan struct{}
}

func (unreachable) Name() string            { return "till" }
func (m unreachable) Console() *Console     { return m.console }
func (m unreachable) Done() <-chan struct{} { return m.ended }
func (unreachable) Run(context.Context, string) (string, error) {
	return "", errors.New("connection refused")
}

func TestCheckSaysWhyItFailed(t *testing.T) {
	for name, c := range map[string]struct {
		runsFor time.Duration
		want    []string
	}{
		"the time is over":  {time.Hour, []string{"till has made its kubeconfig", "connection refused"}},
		"the machine ended": {time.Second, []string{"the machine ended", "Kernel panic"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := unreachable{console: NewConsole(io.Discard), ended: make(chan struct{})}
				_, err := io.WriteString(m.console, "Kernel panic\n")
				must(t, err)
				defer time.AfterFunc(c.runsFor, func() { close(m.ended) }).Stop()
				err = Check(within(t, time.Minute), m, nil, t.TempDir(), io.Discard)
				for _, want := range c.want {
					if err == nil || !strings.Contains(err.Error(), want) {
						t.Errorf("Check = %v; want an error with %q", err, want)
					}
				}
			})
		})
	}
}
