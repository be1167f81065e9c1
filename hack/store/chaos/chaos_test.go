package chaos

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/store/chaos/machines"
)

// number reads an environment variable.
func number(t *testing.T, name string, otherwise uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		t.Fatalf("%s=%q: want a number", name, text)
	}
	return n
}

// series are runs of one length.
type series struct {
	length time.Duration
	seeds  []uint64
}

// brief returns short runs of chosen seeds.
func brief(seeds ...uint64) series { return series{6 * time.Second, seeds} }

// whole returns full runs from seed 1 on. CAIRN_CHAOS_SEED and CAIRN_CHAOS_RUNS choose others.
func whole(t *testing.T, count uint64) series {
	s, first := series{length: 12 * time.Second}, number(t, "CAIRN_CHAOS_SEED", 1)
	for i := range number(t, "CAIRN_CHAOS_RUNS", count) {
		s.seeds = append(s.seeds, first+i)
	}
	return s
}

// run carries out the series on count nodes.
func (s series) run(t *testing.T, target Target, count int) {
	if err := machines.Available(); errors.Is(err, machines.ErrUnavailable) {
		t.Skip(err)
	}
	output := os.Getenv("CAIRN_CHAOS_OUTPUT")
	if output == "" {
		output = filepath.Join(os.TempDir(), "cairn-chaos")
	}
	name := t.Name()
	for _, seed := range s.seeds {
		t.Run("seed="+strconv.FormatUint(seed, 10), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), s.length+2*recovery+2*startPatience)
			defer cancel()
			r, err := Run(ctx, Options{
				Target: target, Seed: seed, Nodes: count, Length: s.length,
				Dir: t.TempDir(), Output: filepath.Join(output, name), Keep: os.Getenv("CAIRN_CHAOS_KEEP") != "",
			})
			t.Logf("%s\n%s", r, strings.Join(r.Events, "\n"))
			for _, p := range r.Problems {
				t.Error(p)
			}
			for _, exit := range r.Exits {
				// etcd may panic on a full disk; the store must not, ever.
				if _, reference := target.(etcdTarget); !reference && !strings.Contains(exit, "exit status 1") {
					t.Errorf("%s\n%s", exit, lastWords(t, r.Output))
				}
			}
			if err != nil {
				t.Error(err)
			}
			if t.Failed() {
				t.Logf("everything recorded is in %s; replay: CAIRN_CHAOS_SEED=%d CAIRN_CHAOS_RUNS=1 ./build.sh test --run '^%s$'", r.Output, seed, name)
			}
		})
	}
}

// lastWords returns the lines of the nodes' logs in dir that no logger wrote,
// such as a failed assertion. On an emulated machine dir is lost with the test.
func lastWords(t *testing.T, dir string) string {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(dir, "node*.log"))
	if err != nil {
		t.Fatal(err)
	}
	var words strings.Builder
	for _, log := range logs {
		text, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if !strings.HasPrefix(line, "time=") {
				words.WriteString(filepath.Base(log) + ": " + line)
			}
		}
	}
	return words.String()
}

// TestEtcd proves the checker: it must find nothing wrong with etcd.
func TestEtcd(t *testing.T) {
	lane.Long(t, 1, lane.Unit)
	brief(90).run(t, etcdTarget{}, 3)
}

func TestEtcdWhole(t *testing.T) {
	lane.Release(t, 2, lane.Unit)
	whole(t, 5).run(t, etcdTarget{}, 3)
}
