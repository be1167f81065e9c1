package backup

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"slices"
	"time"
)

// Has reports whether the backup has the files of the PersistentVolume with that name.
func (h Header) Has(name string) bool {
	return slices.ContainsFunc(h.Volumes, func(v Volume) bool { return v.Name == name })
}

// WriteExcerpt writes a backup that has only the given volumes, and is not encrypted. It has no key and no configuration, so any machine
// that is to run the volumes' pods may get it.
//
// The files come from the rest of from. A volume that from lacks is empty, as are all if from is nil. After an error, no reader accepts what
// was written.
func WriteExcerpt(ctx context.Context, w io.Writer, from *Reader, volumes []Volume) error {
	s := Source{Header: Header{Format: formatWithoutStaticPods, Time: time.Now(), Node: "excerpt", Volumes: volumes}}
	header, err := json.Marshal(s.Header)
	if err != nil {
		return err
	}
	compressed, err := newCompressor(w)
	if err != nil {
		return err
	}
	archive := tar.NewWriter(compressed)
	if err := s.writeFile(archive, headerEntry, header); err != nil {
		return err
	}
	for _, v := range volumes {
		if from != nil && from.Header.Has(v.Name) {
			continue
		}
		empty := &tar.Header{Typeflag: tar.TypeDir, Name: path.Join(VolumesDir, v.Name) + "/", Mode: 0o777, ModTime: s.Header.Time}
		if err := archive.WriteHeader(empty); err != nil {
			return err
		}
	}
	if from != nil {
		buffer := make([]byte, 32<<10)
		if err := from.UnpackVolumes(ctx, func(v Volume, _ string, h *tar.Header, content io.Reader) error {
			if !s.Header.Has(v.Name) {
				return nil
			}
			h.Format = tar.FormatPAX // which keeps the fractions of times
			if err := archive.WriteHeader(h); err != nil {
				return err
			}
			_, err := io.CopyBuffer(archive, content, buffer)
			return err
		}); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
