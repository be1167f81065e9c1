package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const fetchLong = `Copy a backup from the target of cairn.backup to a file, and print the file's path. It needs nothing but the config file.

Without NAME it takes the newest backup with this machine's name, but none that a blank replacement has set aside. A machine
that began to send backups less than a week ago may be the replacement of a dead one, so it prefers the backups of its predecessor.`

// targetFlag adds --config to cmd. The function that it returns reads those files, or else the machine's configuration.
func targetFlag(cmd *cobra.Command, root string) func() (*config.Config, target.Target, error) {
	files := cmd.Flags().StringArray("config", nil, "config `file` with cairn.backup; may be repeated (default: this machine's configuration)")
	return func() (*config.Config, target.Target, error) {
		c, err := backupConfig(root, *files)
		if err != nil {
			return nil, nil, err
		}
		t, err := target.Open(c, func() {})
		return c, t, err
	}
}

func backupConfig(root string, files []string) (*config.Config, error) {
	if len(files) > 0 {
		all, err := readSources(files)
		if err != nil {
			return nil, err
		}
		c, _, err := config.MergeKept(all)
		return c, err
	}
	c, err := config.Load(filepath.Join(root, sources.Effective))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, usageError{errors.New("name the config file with --config, or run this as root on a Cairn machine")}
	case errors.Is(err, config.ErrNoConfig):
		return &config.Config{}, nil
	}
	return c, err
}

func listBackupsCommand(root string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List the backups at the target of cairn.backup",
		Example: "  cairnctl backup list\n  cairnctl backup list --config config.yaml",
		Args:    usage(cobra.NoArgs),
	}
	open := targetFlag(cmd, root)
	return show(cmd, func(ctx context.Context, _ []string) ([]target.File, error) {
		_, t, err := open()
		if err != nil {
			return nil, err
		}
		all, err := t.List(ctx)
		slices.SortFunc(all, target.Compare)
		return append([]target.File{}, all...), err
	}, func(w io.Writer, all []target.File) error {
		if len(all) == 0 {
			return printLines(w, []string{"The target holds no backup."})
		}
		t := table.New(w)
		fmt.Fprintln(t, "NAME\tMADE (UTC)\tSIZE")
		for _, f := range all {
			table.Printf(t, "%s\t%s\t%.1f MB\n", f.Name, f.Time.Format(time.DateTime), float64(f.Bytes)/1e6)
		}
		return t.Flush()
	})
}

func fetchBackupCommand(root string, describe func() target.Fetcher) *cobra.Command {
	type fetched struct {
		Name string `json:"name"`
		Path string `json:"path"`
	}
	cmd := &cobra.Command{
		Use: "fetch [NAME]", Short: "Copy a backup from the target of cairn.backup to a file", Long: fetchLong,
		Example: "  cairnctl backup fetch\n  cairnctl backup fetch --config config.yaml --output-file shop.age",
		Args:    usage(cobra.MaximumNArgs(1)),
	}
	open := targetFlag(cmd, root)
	path := cmd.Flags().String("output-file", "", "the new `file` (default: the backup's name, in /var/tmp on a Cairn machine)")
	return show(cmd, func(ctx context.Context, args []string) (f fetched, err error) {
		c, t, err := open()
		if err != nil {
			return f, err
		}
		here := describe()
		if len(args) > 0 {
			f.Name = args[0]
		} else if f.Name, err = chooseBackup(ctx, here, c, t, cmd.ErrOrStderr()); err != nil {
			return f, err
		}
		f.Path = cmp.Or(*path, filepath.Join(here.Dir, filepath.Base(f.Name)))
		return f, target.Fetch(ctx, t, f.Name, f.Path)
	}, func(w io.Writer, f fetched) error { return printLines(w, []string{f.Path}) })
}

// chooseBackup returns the name of the backup to fetch, and tells notes which others it has passed over.
func chooseBackup(ctx context.Context, f target.Fetcher, c *config.Config, t target.Target, notes io.Writer) (string, error) {
	all, err := t.List(ctx)
	if err != nil {
		return "", err
	}
	chosen, others, err := f.Choose(all, c)
	if err != nil {
		return "", err
	}
	const mostShown = 5
	for _, other := range others[:min(len(others), mostShown)] {
		fmt.Fprintf(notes, "note: taking %s; the newest backup of another installation is %s\n", chosen.Name, other.Name)
	}
	return chosen.Name, nil
}
