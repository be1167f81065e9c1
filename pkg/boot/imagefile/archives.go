package imagefile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var archiveName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._+@-]{0,80}\.(tar|tar\.gz|tgz|tar\.zst)$`)

// ArchivesIn lists the container images in dir. Any other file is an error, because no machine would import it.
func ArchivesIn(dir string) (paths []string, err error) {
	if dir == "" {
		return nil, nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case strings.HasPrefix(e.Name(), "."):
		case e.IsDir() || !archiveName.MatchString(e.Name()):
			err = errors.Join(err, fmt.Errorf("%s: must be a file named by up to 80 letters, digits and . _ -, "+
				"beginning with a letter or digit and ending in .tar, .tar.gz, .tgz or .tar.zst", path))
		case slices.ContainsFunc(paths, func(other string) bool { return strings.EqualFold(other, path) }):
			err = errors.Join(err, fmt.Errorf("%s: another name differs only in case, and the image cannot hold both; rename one", path))
		case !isArchive(path):
			err = errors.Join(err, fmt.Errorf("%s is not an archive; `docker save -o %[1]s IMAGE` writes one", path))
		default:
			paths = append(paths, path)
		}
	}
	if err == nil && len(paths) == 0 {
		err = fmt.Errorf("%s has no container images; `docker save -o %[1]s/NAME.tar IMAGE` writes one", dir)
	}
	return paths, err
}

// isArchive reports whether a file begins as those of gzip, zstd or tar do.
func isArchive(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	head := make([]byte, 262)
	_, _ = io.ReadFull(f, head) // a short file ends in zeros
	return string(head[:2]) == "\x1f\x8b" || string(head[:4]) == "\x28\xb5\x2f\xfd" || string(head[257:]) == "ustar"
}
