// Package initramfs writes the archive that the kernel unpacks as its first root. It holds the static init, the
// console's device node, the mount points of the early stage and the kernel modules that it needs, and nothing else.
package initramfs

import (
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/klauspost/compress/zstd"
	"github.com/u-root/u-root/pkg/cpio"
)

// directories are the mount points of the first stage.
var directories = []string{"dev", "proc", "run", "sys", "sysroot"}

// Build writes the initramfs around the static program at initBinary to w: a
// cpio archive of the newc format, compressed with zstd. It also gets all that
// is in the folder tree, unless that is "". The output depends on the names and
// the bytes of these files alone.
func Build(initBinary, tree string, w io.Writer) error {
	program, err := os.ReadFile(initBinary)
	if err != nil {
		return fmt.Errorf("build initramfs: %w", err)
	}
	more, err := treeRecords(tree)
	if err != nil {
		return fmt.Errorf("build initramfs: %w", err)
	}
	if err := write(w, records(program, more)); err != nil {
		return fmt.Errorf("build initramfs around %s: %w", initBinary, err)
	}
	return nil
}

// Microcode writes the archive with updates for processors, which must stand before the one of Build. files maps a vendor, such as
// GenuineIntel, to patterns of its files below tree. The format is that of Linux's Documentation/arch/x86/microcode.rst.
//
// It returns the patterns without a file: a vendor may withdraw a processor's update. A vendor without any file is an error.
func Microcode(tree string, files map[string][]string, w io.Writer) (unmatched []string, err error) {
	var all []cpio.Record
	for _, vendor := range slices.Sorted(maps.Keys(files)) {
		var joined []byte
		for _, pattern := range files[vendor] {
			paths, err := filepath.Glob(filepath.Join(tree, pattern))
			if err != nil {
				return nil, fmt.Errorf("microcode: %s: %w", pattern, err)
			}
			if len(paths) == 0 {
				unmatched = append(unmatched, pattern)
			}
			for _, path := range paths {
				data, err := os.ReadFile(path)
				if err != nil {
					return nil, err
				}
				joined = append(joined, data...)
			}
		}
		if len(joined) == 0 {
			return nil, fmt.Errorf("microcode of %s: no file matches %v", vendor, files[vendor])
		}
		// Without its folders the kernel does not unpack the file, so it takes no memory.
		all = append(all, cpio.StaticFile("kernel/x86/microcode/"+vendor+".bin", string(joined), 0o644))
	}
	return unmatched, archive(w, all)
}

// treeRecords returns the folders and files below tree.
func treeRecords(tree string) (all []cpio.Record, err error) {
	if tree == "" {
		return nil, nil
	}
	files := os.DirFS(tree)
	err = fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() {
			all = append(all, cpio.Directory(name, 0o755))
			return nil
		}
		data, err := fs.ReadFile(files, name)
		all = append(all, cpio.StaticFile(name, string(data), 0o644))
		return err
	})
	return all, err
}

// records is the archive's content. Inode numbers must differ: the kernel
// takes files of one number for hard links.
func records(program []byte, more []cpio.Record) []cpio.Record {
	all := []cpio.Record{cpio.Directory(".", 0o755)}
	for _, d := range directories {
		all = append(all, cpio.Directory(d, 0o755))
	}
	all = append(all,
		cpio.CharDev("dev/console", 0o600, 5, 1), // PID 1's standard streams, opened before init can mount devtmpfs
		cpio.StaticFile("init", string(program), 0o755),
	)
	all = append(all, more...)
	for i := range all {
		all[i].Info = cpio.MakeReproducible(all[i]).Info
		all[i].Ino = uint64(i + 1)
		all[i].NLink = 1
	}
	return all
}

func write(w io.Writer, all []cpio.Record) error {
	// One encoder goroutine: how work is split must not shape the output.
	z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	if err := archive(z, all); err != nil {
		return err
	}
	return z.Close()
}

func archive(w io.Writer, all []cpio.Record) error {
	out := cpio.Newc.Writer(w)
	if err := cpio.WriteRecords(out, all); err != nil {
		return err
	}
	return cpio.WriteTrailer(out)
}
