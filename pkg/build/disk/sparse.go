package disk

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/linux/filetree"
)

// Compress writes the zstd form of the image in to the path out. It runs the zstd of tools, a tree with ToolPackages, so the same
// input gives the same output on every machine.
func Compress(ctx context.Context, tools, in, out string) (err error) {
	defer progress.FromContext(ctx).Start("disk: compress").Done(&err)
	// Programs share code that lies far apart. A window of 128 MiB is the largest that zstd unpacks without a flag.
	// Level 19 searches only the last 8 MiB for short matches; this chainLog makes it 32 MiB (zstd(1), "Advanced compression options").
	// Measured in 2026-12: 165.4 MB instead of 172.5, in about twice the time. Each further thread would need tables of 320 MiB.
	cmd := debian.Command(ctx, tools, "usr/bin/zstd", "-19", "--long=27", "--zstd=chainLog=26,hashLog=24", "--single-thread",
		"--force", "-o", out+".tmp", in)
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("compress %s: %w: %s", in, err, text)
	}
	return os.Rename(out+".tmp", out)
}

// Copy copies an image and keeps its holes. It replaces out when the copy is
// whole.
func Copy(in, out string) error {
	tmp := out + ".tmp"
	if err := filetree.CopyFile(tmp, in, 0o666); err != nil {
		return errors.Join(fmt.Errorf("copy %s: %w", in, err), os.RemoveAll(tmp))
	}
	return os.Rename(tmp, out)
}
