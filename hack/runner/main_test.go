package runner

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/nodens"
	"github.com/cairn-os/cairn/pkg/build/image"
)

func TestMain(m *testing.M) {
	nodens.Child() // a machine in namespaces begins as a copy of this program
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// builtImage returns the image that the lane was started with.
func builtImage(t *testing.T) *image.Output {
	t.Helper()
	built, err := image.Load(os.Getenv(lane.ImagesVariable))
	if err != nil {
		t.Fatal(err)
	}
	return built
}

// within returns a context for a step that must not take longer than d.
func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// check follows m to a served page and logs the timeline.
func check(ctx context.Context, t *testing.T, m Machine, built *image.Output, dir string) {
	t.Helper()
	var out bytes.Buffer
	if err := Check(ctx, m, built, dir, &out); err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	t.Logf("%s:\n%s", m.Name(), out.String())
}

// showEnd prints the end of a log. It is no message of t, so the summary of a run repeats the failure and not this.
func showEnd(t *testing.T, of, text string) {
	fmt.Fprintf(t.Output(), "the end of %s:\n%s\n", of, text)
}
