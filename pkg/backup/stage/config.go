package stage

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// Config returns the config file that a new machine gets from a backup. It is the first of the machine's sources, so whatever
// the machine's own ones say wins. It is an error if they do not fit together.
func Config(b *backup.Reader, own []config.Source) ([]byte, error) {
	own = withoutRestored(own)
	old, err := configOf(b)
	if err != nil {
		return nil, err
	}
	machine := config.Salvage(own)
	if old.Cairn.Encryption.Wanted() && !machine.Cairn.Encryption.Wanted() {
		return nil, errors.New("the backup is that of an encrypted machine, and this one would keep the data in clear; put cairn.encryption into the seed of a new image")
	}
	leaveOut(old, machine)
	if old.Hostname == "" { // the old machine had generated its name
		old.Hostname = b.Header.Node
	}
	text, err := marshalRestored(old, b.Header.Node)
	if err != nil {
		return nil, err
	}
	_, _, err = config.Merge(slices.Insert(own, 0, config.Source{Name: backupConfig, Data: text}))
	return text, err
}

// backupConfig names a backup's configuration in errors.
const backupConfig = "the backup's config.yaml"

func configOf(b *backup.Reader) (*config.Config, error) {
	c, err := config.Parse(backupConfig, migrate.Config(b.Config))
	if errors.Is(err, config.ErrNoConfig) {
		return new(config.Config), nil
	}
	return c, err
}

// withoutRestored returns a copy of all without the config file of an earlier restore.
func withoutRestored(all []config.Source) []config.Source {
	return slices.DeleteFunc(slices.Clone(all), func(s config.Source) bool { return filepath.Base(s.Name) == filepath.Base(sources.Restored) })
}

func marshalRestored(c *config.Config, node string) ([]byte, error) {
	text, err := c.Marshal()
	return append(fmt.Appendf(nil, "# From the backup of %s. Every other config file wins over this one.\n", node), text...), err
}

// leaveOut removes from old what must not be merged key by key with the machine's own configuration.
func leaveOut(old, own *config.Config) {
	old.Cairn.Install = config.Install{}       // it would erase a disk
	old.Cairn.Encryption = config.Encryption{} // it belongs to the old hardware
	if own.Cairn.Encryption.Wanted() {
		old.Cairn.DataSources = nil
	}
	if len(own.Cairn.Network.Interfaces) > 0 {
		old.Cairn.Network.Interfaces = nil
		old.Cairn.Cluster.NodeIP, old.Cairn.Cluster.NodeInterface = nil, ""
	}
	if b := own.Cairn.Backup; b.HasTarget() {
		old.Cairn.Backup.Folder, old.Cairn.Backup.S3 = "", config.S3{}
	}
	if b := own.Cairn.Backup; len(b.Recipients) > 0 || b.Passphrase != "" {
		old.Cairn.Backup.Recipients, old.Cairn.Backup.Passphrase = nil, ""
	}
}
