package bootargs_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/config"
)

// TestFrozenFiles compares with what a GRUB reads that is never renewed.
func TestFrozenFiles(t *testing.T) {
	want := map[string][]byte{"cairn/args.env": frozen.Read(t, "boot/1.0/args.env"), "cairn/console.env": frozen.Read(t, "boot/1.0/console.env")}
	got, err := bootargs.FirstBoot(config.Cairn{KernelArgs: []string{"quiet"}, SerialConsole: "ttyS1,9600"})
	if d := cmp.Diff(want, got); err != nil || d != "" {
		t.Errorf("FirstBoot: %v\n%s", err, d)
	}
}
