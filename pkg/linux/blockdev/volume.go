package blockdev

import (
	"bytes"
	"io"
)

// VolumeLabel returns the label of the ISO 9660 or FAT file system in r, and its type for mount(2). Both are empty for anything else,
// and if r cannot be read. Of FAT it reads the label in the boot sector, which mkfs.vfat, mformat and fatlabel write.
func VolumeLabel(r io.ReaderAt) (label, fsType string) {
	text := func(b []byte) string { return string(bytes.TrimRight(b, " \x00")) }
	var b [512]byte
	if _, err := r.ReadAt(b[:], 0); err == nil && b[510] == 0x55 && b[511] == 0xaa {
		for _, at := range []int{0x2b, 0x47} { // BS_VolLab of FAT12 and FAT16, and of FAT32; BS_FilSysType follows it
			if bytes.HasPrefix(b[at+11:], []byte("FAT")) {
				return text(b[at : at+11]), "vfat"
			}
		}
	}
	const primaryDescriptor = 16 * 2048 // ECMA-119, 8.4
	if _, err := r.ReadAt(b[:], primaryDescriptor); err == nil && bytes.HasPrefix(b[:], []byte("\x01CD001")) {
		return text(b[40:72]), "iso9660"
	}
	return "", ""
}
