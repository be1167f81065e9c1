package disk

import (
	"os"
	"strings"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/fat32"

	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// fatFile is a file of a FAT partition; path is slash-separated and relative. A path that ends in a slash is an empty folder.
type fatFile struct {
	path string
	data []byte
}

func createFAT(f *os.File, p partition.Partition, label string, files []fatFile) error {
	fs, err := fat32.Create(file.New(f, false), p.Size, p.Start, sectorSize, label, true)
	if err != nil {
		return err
	}
	for _, file := range files {
		if folder, ok := strings.CutSuffix(file.path, "/"); ok {
			err = fs.Mkdir("/" + folder)
		} else {
			err = imagefile.WriteFile(fs, file.path, file.data)
		}
		if err != nil {
			return err
		}
	}
	return imagefile.FixParents(f, fs)
}
