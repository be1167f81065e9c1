package lane

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/build/target"
)

// lowestPriority is the highest nice value; see setpriority(2).
const lowestPriority = 19

// slowBuild is how long the image for amd64 may take to build, if a run of Default is to have time for arm64. With empty caches
// such a run takes about five times as long as that build, and CI ends it after 90 minutes.
const slowBuild = 14 * time.Minute

// errNoTime says why a run leaves out arm64.
var errNoTime = errors.New("the first build on this machine was too slow for a second image: runs with the next ./build.sh test")

// targets returns the targets whose images the lanes need.
func targets(lanes ...string) []target.Target {
	return slices.DeleteFunc(slices.Clone(target.All), func(t target.Target) bool {
		return !slices.ContainsFunc(lanes, func(lane string) bool { return needsImage(lane, t) })
	})
}

// needsImage reports whether the tests of a lane use the image of t.
func needsImage(lane string, t target.Target) bool {
	if t == target.AMD64 {
		return len(lanePackages[lane]) > 0 // every lane that starts machines
	}
	return lane == t.Name || lane == "mixed"
}

// backgroundBuild is the build of the ARM images of a run. It takes the processor time that the tests of other lanes leave over.
type backgroundBuild struct {
	done chan struct{}
	err  error
}

// buildImages builds the image for amd64 if a lane needs it, and starts the build of the others. In a run of Default those end with
// errNoTime if the first took longer than slowBuild.
func buildImages(ctx context.Context, o Options) (*backgroundBuild, error) {
	begin := time.Now()
	if slices.Contains(targets(o.Lanes...), target.AMD64) {
		if err := o.Build(ctx, target.AMD64); err != nil {
			return nil, err
		}
	}
	b := &backgroundBuild{done: make(chan struct{})}
	if slices.Equal(o.Lanes, Default) && time.Since(begin) > slowBuild {
		b.err = errNoTime
		close(b.done)
		return b, nil
	}
	go func() {
		defer close(b.done)
		// On Linux a thread has its own nice value, and the programs that it starts inherit that. The thread ends with this goroutine.
		runtime.LockOSThread()
		if err := unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), lowestPriority); err != nil {
			b.err = fmt.Errorf("lower the priority of the build: %w", err)
			return
		}
		for _, t := range armTargets(o.Lanes...) {
			if err := o.Build(ctx, t); err != nil {
				b.err = fmt.Errorf("build the image for %s: %w", t.Name, err)
				return
			}
		}
	}()
	return b, nil
}

// await returns when the images that a lane needs are built, or with the error of their build.
func (b *backgroundBuild) await(lane string) error {
	if len(armTargets(lane)) == 0 {
		return nil
	}
	<-b.done
	return b.err
}

// armTargets are the targets of the lanes without amd64.
func armTargets(lanes ...string) []target.Target {
	return slices.DeleteFunc(targets(lanes...), func(t target.Target) bool { return t == target.AMD64 })
}
