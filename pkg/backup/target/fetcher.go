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
	node := c.Hostname
	if node == "" || c.Cairn.Cluster.UniqueName { // each installation has made up a name of its own
		node = f.Node
		if f.Replacement != "" {
			node = ""
		}
	}
	return Choose(all, node, f.Replacement)
}
