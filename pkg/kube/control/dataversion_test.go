package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"
	"k8s.io/component-base/version"

	"github.com/cairn-os/cairn/hack/freeport"
)

func TestCheckData(t *testing.T) {
	for _, tt := range []struct{ running, data, want string }{
		{"v1.36.4", "", ""},
		{"v1.36.4", "v1.36.9", ""},
		{"v1.36.4", "v1.35.0", ""},
		{"v1.36.4", "v1.37.1", ""}, // after a rollback
		{"v1.36.4", "v1.34.7", "must not be skipped"},
		{"v1.36.4", "v1.38.0", "run a newer release"},
		{"v1.9.0", "v1.11.0", "run a newer release"},
		{"v2.0.0", "v1.36.4", "must not be skipped"},
	} {
		err := checkData(tt.running, tt.data)
		if (err != nil) != (tt.want != "") || err != nil && (!errors.Is(err, errData) || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("checkData(%s, %s) = %v; want %q", tt.running, tt.data, err, tt.want)
		}
	}
}

// dataOf is for a server on which that Kubernetes runs.
func dataOf(t *testing.T, store, running string) *dataVersion {
	return &dataVersion{
		store: Etcd{Servers: []string{store}}, running: running, say: func(string) {}, log: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
}

// TestDataVersion follows the data of one cluster through releases, on an etcd.
func TestDataVersion(t *testing.T) {
	store := startEtcd(t, nil)
	for _, tt := range []struct {
		name, running string
		trial         bool
		emulated      string
		kept          string // among the data, afterwards
	}{
		{"a new cluster on trial", "v1.35.1", true, "", ""},
		{"and confirmed", "v1.35.1", false, "", "v1.35.1"},
		{"a patch on trial", "v1.35.2", true, "", "v1.35.1"},
		{"a minor version on trial", "v1.36.4", true, "1.35", "v1.35.1"},
		{"back", "v1.35.1", false, "", "v1.35.1"},
		{"confirmed this time", "v1.36.4", false, "", "v1.36.4"},
		{"back by hand, on trial", "v1.35.1", true, "", "v1.36.4"},
		{"back by hand", "v1.35.1", false, "", "v1.36.4"},
	} {
		d := dataOf(t, store, tt.running)
		d.trial.On = func(context.Context) (bool, error) { return tt.trial, nil }
		if emulated, err := d.admit(t.Context()); err != nil || emulated != tt.emulated {
			t.Fatalf("%s: admit() = %q, %v; want %q", tt.name, emulated, err, tt.emulated)
		}
		if !tt.trial {
			if err := d.keep(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got, _, err := d.read(t.Context()); got != tt.kept || err != nil {
			t.Errorf("%s: the data say %q, %v; want %q", tt.name, got, err, tt.kept)
		}
	}
}

// TestDataRefused: what must not run says why and touches nothing.
func TestDataRefused(t *testing.T) {
	store := startEtcd(t, nil)
	old := dataOf(t, store, "v1.34.1")
	if err := old.keep(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	said := ""
	d := dataOf(t, store, "v1.36.4")
	d.say = func(text string) { said = text; cancel() }
	_, err := d.admit(ctx)
	if !errors.Is(err, errData) || !strings.Contains(said, "v1.34.1 wrote them, and this is v1.36.4") {
		t.Errorf("admit() = %v, and said %q; want a refusal with both versions", err, said)
	}
	err = old.store.do(t.Context(), func(ctx context.Context, c *clientv3.Client) error {
		all, err := c.Get(ctx, "/", clientv3.WithPrefix())
		if err == nil && len(all.Kvs) != 1 {
			t.Errorf("the store holds %d keys; want the version alone", len(all.Kvs))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestFollowTrial: an emulation ends with the trial, after the version was kept.
func TestFollowTrial(t *testing.T) {
	t.Parallel()
	d := dataOf(t, startEtcd(t, nil), "v1.36.4")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	asked, restarted := 0, false
	d.trial = Trial{
		On: func(context.Context) (bool, error) { asked++; return asked == 1, nil },
		Restart: func(context.Context) error {
			restarted = true
			defer cancel()
			if got, _, err := d.read(ctx); got != d.running {
				t.Errorf("at the restart the data say %q, %v; want %s", got, err, d.running)
			}
			return nil
		},
	}
	if err := d.followTrial(ctx, true); err != nil || !restarted || asked != 2 {
		t.Errorf("followTrial() = %v, restarted %v after %d questions; want a restart after the second", err, restarted, asked)
	}
}

// TestMinorVersionOnTrial runs a real control plane on data of the minor version before its own: on trial it has the API of
// that one, and its own once it is confirmed.
func TestMinorVersionOnTrial(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a control plane")
	}
	t.Parallel()
	running, before := "v"+version.DefaultKubeBinaryVersion+".0", fmt.Sprintf("v1.%d.3", binaryMinor(t)-1)
	store := startEtcd(t, nil)
	data := dataOf(t, store, before)
	if err := data.keep(t.Context()); err != nil {
		t.Fatal(err)
	}
	s := newServer(t, 1, int(freeport.For(t).Port()), store)
	s.Identity, s.Kubernetes = strings.Repeat("a", 64), running
	for _, tt := range []struct {
		trial bool
		minor int
		kept  string
	}{{true, binaryMinor(t) - 1, before}, {false, binaryMinor(t), running}} {
		s.Trial = tt.trial
		t.Logf("on trial %v: ready after %v", tt.trial, s.start(t))
		info, err := clientOf(t, s.options()).Discovery().ServerVersion()
		if err != nil || info.EmulationMinor != strconv.Itoa(tt.minor) {
			t.Errorf("on trial %v: the apiserver says %+v, %v; want the behaviour of 1.%d", tt.trial, info, err, tt.minor)
		}
		eventually(t, 10*time.Second, "version among the data", func() bool {
			got, _, err := data.read(t.Context())
			return err == nil && got == tt.kept
		})
		s.end(t, unix.SIGTERM)
	}
}

func binaryMinor(t *testing.T) int {
	t.Helper()
	_, text, _ := strings.Cut(version.DefaultKubeBinaryVersion, ".")
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
