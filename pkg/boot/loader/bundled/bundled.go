// Package bundled reads the shim and GRUB that come with the running release.
//
// The root has them once, on the blank disk that it keeps for netboot. So dm-verity vouches for them, and they cost no second copy.
package bundled

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/fat32"

	"github.com/cairn-os/cairn/pkg/boot/live/pack"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// Read returns the loader of a PC's disk, and its certificate. blank is the path of the disk as package pack writes it.
func Read(blank string) (files loader.Files, certificate []byte, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read the boot loader in %s: %w", blank, err)
		}
	}()
	f, err := os.Open(blank)
	if err != nil {
		return files, nil, err
	}
	defer f.Close()
	pieces, err := pack.Read(f)
	if err != nil {
		return files, nil, err
	}
	system, _ := partition.Find(partition.Table(true), partition.System)
	whole := disk{File: f, SectionReader: io.NewSectionReader(pack.Disk(pieces), 0, system.Start+system.Size)}
	const sectorSize = 512
	fat, err := fat32.Read(file.New(whole, true), system.Size, system.Start, sectorSize)
	if err != nil {
		return files, nil, err
	}
	read := func(path string) []byte {
		data, failed := fat.ReadFile(path)
		err = errors.Join(err, failed)
		return data
	}
	files = loader.Files{Shim: read(loader.ShimFile), GRUB: read(loader.GRUBFile), MokManager: read(loader.MokManagerFile)}
	certificate = read(loader.CertificateFile)
	return files, certificate, err
}

// disk makes a reader a file for go-diskfs.
type disk struct {
	fs.File
	*io.SectionReader
}

func (d disk) Read(p []byte) (int, error) { return d.SectionReader.Read(p) }
