package disk

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

// writeData makes the data partition's file system.
func (s Spec) writeData(ctx context.Context, f *os.File, p partition.Partition, id identity) error {
	dir, err := os.MkdirTemp("", "cairn-disk-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "data.img")
	image, err := os.Create(path)
	if err != nil {
		return err
	}
	err = image.Truncate(p.Size)
	if closeErr := image.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return err
	}
	args := append(partition.DataOptions("hash_seed="+id.uuid("hash")), "-U", id.uuid("data"))
	cmd := debian.Command(ctx, s.Tools, "usr/sbin/mke2fs", append(args, path)...)
	cmd.Env = append(cmd.Env, "MKE2FS_CONFIG=/dev/null", fmt.Sprintf("E2FSPROGS_FAKE_TIME=%d", s.Epoch.Unix()))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("mke2fs: %w: %s", err, bytes.TrimSpace(out))
	}
	return copyInto(f, p, path)
}
