package disk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
)

// Compress writes the zstd form of the image in to the path out. It runs the zstd of tools, a tree with ToolPackages, so the same
// input gives the same output on every machine.
func Compress(ctx context.Context, tools, in, out string) (err error) {
	defer progress.FromContext(ctx).Start("disk: compress").Done(&err)
	// Programs share code that lies far apart. A window of 128 MiB is the largest that zstd unpacks without a flag.
	// Measured in 2026-12: 117 MB at this level, 129 MB at level 11 in a quarter of the time.
	cmd := debian.Command(ctx, tools, "usr/bin/zstd", "-19", "--long=27", "--threads=0", "--force", "-o", out+".tmp", in)
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("compress %s: %w: %s", in, err, text)
	}
	return os.Rename(out+".tmp", out)
}

// Copy copies an image and keeps its holes. It replaces out when the copy is
// whole.
func Copy(in, out string) error {
	src, err := os.Open(in)
	if err != nil {
		return fmt.Errorf("copy: %w", err)
	}
	defer src.Close()
	tmp := out + ".tmp"
	dst, err := os.Create(tmp)
	if err != nil {
		return fmt.Errorf("copy: %w", err)
	}
	if err := errors.Join(copySparse(dst, src), dst.Close()); err != nil {
		return errors.Join(fmt.Errorf("copy %s: %w", in, err), os.Remove(tmp))
	}
	return os.Rename(tmp, out)
}

func copySparse(dst, src *os.File) error {
	info, err := src.Stat()
	if err != nil {
		return err
	}
	if err := dst.Truncate(info.Size()); err != nil {
		return err
	}
	for end := int64(0); ; {
		start, err := unix.Seek(int(src.Fd()), end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // a hole to the end
			return nil
		}
		if err != nil {
			return err
		}
		if end, err = unix.Seek(int(src.Fd()), start, unix.SEEK_HOLE); err != nil {
			return err
		}
		if _, err := io.Copy(io.NewOffsetWriter(dst, start), io.NewSectionReader(src, start, end-start)); err != nil {
			return err
		}
	}
}
