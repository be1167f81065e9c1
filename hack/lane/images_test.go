package lane

import (
	"context"
	"errors"
	"maps"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// niceValue returns that of a program that the calling goroutine starts.
func niceValue(ctx context.Context) (string, error) {
	out, err := child.Output(exec.CommandContext(ctx, "nice"))
	return strings.TrimSpace(out), err
}

func TestOnlyARMIsBuiltInTheBackground(t *testing.T) {
	ordinary, err := niceValue(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	built, proceed := map[string]string{}, make(chan struct{})
	images, err := buildImages(t.Context(), Options{Lanes: Default, Build: func(ctx context.Context, of target.Target) (err error) {
		if of != target.AMD64 {
			<-proceed
		}
		built[of.Name], err = niceValue(ctx)
		return err
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, lane := range Names {
		if err := images.await(lane); err != nil { // it must not wait for arm64
			t.Errorf("%s: %v", lane, err)
		}
	}
	close(proceed)
	if err := images.await("arm64"); err != nil {
		t.Fatal(err)
	}
	if want := map[string]string{"amd64": ordinary, "arm64": "19"}; !maps.Equal(built, want) {
		t.Errorf("built with the nice values %v; want %v", built, want)
	}
}

func TestFailedBuildFailsItsLane(t *testing.T) {
	broken := errors.New("does not compile")
	images, err := buildImages(t.Context(), Options{Lanes: []string{"mixed"}, Build: func(_ context.Context, of target.Target) error {
		if of == target.ARMv7 {
			return broken
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := images.await("mixed"); !errors.Is(err, broken) || !strings.Contains(err.Error(), "armv7") {
		t.Errorf("error %v; want that of the build for armv7", err)
	}
}

func TestSlowFirstBuildLeavesOutARM(t *testing.T) {
	for _, tc := range []struct {
		name  string
		lanes []string
		amd64 time.Duration
		want  error
	}{
		{"fast machine", Default, 9 * time.Minute, nil},
		{"slow machine", Default, 18 * time.Minute, errNoTime},
		{"slow machine, and the lane is named", []string{"arm64"}, 18 * time.Minute, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var last target.Target
				images, err := buildImages(t.Context(), Options{Lanes: tc.lanes, Build: func(_ context.Context, of target.Target) error {
					time.Sleep(tc.amd64)
					last = of
					return nil
				}})
				if err != nil {
					t.Fatal(err)
				}
				if err := images.await("arm64"); !errors.Is(err, tc.want) || (last == target.ARM64) != (tc.want == nil) {
					t.Errorf("error %v, after the build for %s; want %v, and a build for arm64 only without one", err, last.Name, tc.want)
				}
				if err := images.await("vm"); err != nil {
					t.Errorf("vm: %v", err)
				}
			})
		})
	}
}
