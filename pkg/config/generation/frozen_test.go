package generation

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

func TestFrozenGeneration(t *testing.T) {
	const sample = "data/2.0/generation.json"
	s := Store{Dir: t.TempDir(), Release: "0.1.0", Schema: 8}
	frozen.Place(t, sample, s.Dir, "000001.json")
	want := []Generation{{Number: 1, Release: "0.1.0", Schema: 8, Kept: time.Date(2027, 1, 7, 21, 44, 14, 0, time.UTC), Sources: []config.Source{
		{Name: config.CommandLineName, Params: []cmdline.Param{{Key: "cairn.role", Value: "agent"}}},
		{Name: "/var/lib/cairn/config.yaml", Data: []byte("hostname: n12\n")},
	}}}
	got, err := s.List()
	if d := cmp.Diff(want, got); err != nil || d != "" {
		t.Errorf("List: %v\n%s", err, d)
	}
	written, err := s.encode(want[0].Sources, want[0].Kept)
	if err != nil {
		t.Fatal(err)
	}
	frozen.Same(t, sample, json.RawMessage(written))
}
