//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/stage"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

// restoreSource is where a restore gets its backup and the key.
type restoreSource struct {
	cmd         *cobra.Command
	root        string
	keyFile     *string
	configFiles []string

	ids     backup.Identities // once find has needed them
	scratch string            // the directory of a download
}

// find returns the path of the backup: the one in args, or for a promotion the newest in a folder or at a target.
func (s *restoreSource) find(ctx context.Context, r stage.Restore, args []string) (string, error) {
	switch {
	case len(s.configFiles) > 0 && (len(args) > 0 || !r.Promote):
		return "", usageError{errors.New("--config goes only with --promote, and without FILE")}
	case len(args) == 0 && !r.Promote:
		return "", usageError{errors.New("name the FILE of the backup; `cairnctl backup fetch` gets the newest one")}
	case len(args) == 0:
		c, err := backupConfig(s.root, s.configFiles)
		if err != nil {
			return "", err
		}
		return s.newest(ctx, r, c)
	}
	if info, err := os.Stat(args[0]); err == nil && info.IsDir() && r.Promote { // open reports the error
		return s.newest(ctx, r, &config.Config{Cairn: config.Cairn{Backup: config.Backup{Folder: args[0]}}})
	}
	return args[0], nil
}

// newest returns the path of the newest server's backup at the target of c. It downloads one from a bucket, whose connection would not
// outlast the question to the owner.
func (s *restoreSource) newest(ctx context.Context, r stage.Restore, c *config.Config) (string, error) {
	t, err := target.Open(c, func() {})
	if errors.Is(err, target.ErrNone) {
		return "", errors.New("cairn.backup has no target; name the backup's file or folder, or the server's config file with --config")
	} else if err != nil {
		return "", err
	}
	if s.ids, err = identitiesFor(s.cmd, c, *s.keyFile); err != nil {
		return "", err
	}
	f, err := r.Newest(ctx, t, s.ids)
	if err != nil {
		return "", err
	}
	fmt.Fprintf(r.Progress, "Taking %s, %s.\n", f.Name, mebibytes(f.Bytes))
	if folder := c.Cairn.Backup.Folder; folder != "" {
		return filepath.Join(folder, f.Name), nil
	}
	return s.download(ctx, t, f)
}

// identitiesFor returns the key of the backups that c sends: that in keyFile, or the passphrase of c, or one that the owner types.
func identitiesFor(cmd *cobra.Command, c *config.Config, keyFile string) (backup.Identities, error) {
	if passphrase := c.Cairn.Backup.Passphrase; passphrase != "" && keyFile == "" {
		return backup.PassphraseIdentity(func() (string, error) { return passphrase, nil }), nil
	}
	return identities(cmd, keyFile)
}

func (s *restoreSource) download(ctx context.Context, t target.Target, f target.File) (path string, err error) {
	dir := filepath.Join(s.root, layout.TempDir)
	if err := stage.CheckDownload(dir, f.Bytes); err != nil {
		return "", err
	}
	if s.scratch, err = os.MkdirTemp(dir, layout.ScratchPattern); err != nil {
		return "", err
	}
	file, err := os.Create(filepath.Join(s.scratch, f.Name))
	if err != nil {
		return "", err
	}
	m := startMeter(s.cmd.ErrOrStderr(), "Downloaded")
	defer m.stop()
	return file.Name(), errors.Join(t.Get(ctx, f.Name, io.MultiWriter(file, m)), file.Close())
}

// open opens the backup that find has returned.
func (s *restoreSource) open(path string) (*backupFile, error) {
	if s.ids == nil {
		return openBackup(s.cmd, path, *s.keyFile)
	}
	return openWith(s.cmd, path, s.ids, *s.keyFile)
}

func (s *restoreSource) close() {
	if s.scratch != "" {
		_ = os.RemoveAll(s.scratch) // otherwise the next boot does
	}
}
