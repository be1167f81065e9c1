package image

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// baked returns the files of Options.Bake by their paths in the root file system. Machines import what lies there.
func (o Options) baked() (map[string]string, error) {
	files := map[string]string{}
	for i, file := range o.Bake {
		path, err := filepath.EvalSymlinks(file)
		if err == nil {
			err = checkImages(path, o.Target.GOARCH)
		}
		if err != nil {
			return nil, fmt.Errorf(`--bake %s: %w; make the file with "docker save --platform %s NAME:TAG", uncompressed`, file, err, o.Target.Platform)
		}
		files[fmt.Sprintf("usr/share/cairn/images/baked-%d.tar", i+1)] = path
	}
	return files, nil
}

// checkImages returns an error unless pods on arch can use each image in a tar file.
func checkImages(path, arch string) error {
	open := func() (io.ReadCloser, error) { return os.Open(path) }
	images, err := tarball.LoadManifest(open)
	if err != nil {
		return err
	}
	for _, entry := range images {
		if len(entry.RepoTags) == 0 {
			return fmt.Errorf("the image %s has no name", entry.Config)
		}
		tag, err := name.NewTag(entry.RepoTags[0])
		if err != nil {
			return err
		}
		image, err := tarball.Image(open, &tag)
		if err != nil {
			return err
		}
		config, err := image.ConfigFile()
		if err != nil {
			return err
		}
		if config.Architecture != arch {
			return fmt.Errorf("%s is for %s", tag, config.Architecture)
		}
	}
	return nil
}
