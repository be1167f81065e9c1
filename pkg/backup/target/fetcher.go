package target

import "github.com/cairn-os/cairn/pkg/config"

// Fetcher describes the machine that fetches a backup. On a workstation it is empty.
type Fetcher struct {
	Node string
	Dir  string // for the file
	// Replacement is the machine's installation if that is new.
	Replacement string
}

// Choose returns the backup to fetch for a machine with the configuration c, and the newest of each other installation that it passed over.
func (f Fetcher) Choose(all []File, c *config.Config) (chosen File, others []File, err error) {
	node := FixedName(c)
	if node == "" && f.Replacement == "" {
		node = f.Node
	}
	return Choose(all, node, f.Replacement)
}

// FixedName returns the name of each machine with the configuration c, or "" if each installation makes up a name of its own.
func FixedName(c *config.Config) string {
	if c.Cairn.Cluster.UniqueName {
		return ""
	}
	return c.Hostname
}
