package send

import (
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
)

// replacementAge is how long a machine counts as the possible replacement of a dead one.
const replacementAge = 7 * 24 * time.Hour

// Fetcher describes the machine below root, for fetching what it or its predecessor has sent.
func Fetcher(root string, now time.Time) target.Fetcher {
	if _, err := os.Stat(filepath.Join(root, sources.Effective)); err != nil {
		return target.Fetcher{} // a workstation
	}
	f := target.Fetcher{Dir: filepath.Join(root, layout.TempDir)}
	f.Node, _ = os.Hostname() // without it, any name will do
	if _, err := os.Stat(filepath.Join(root, sources.Restored)); err == nil {
		return f // it has its predecessor's cluster already
	}
	if r := (schedule.Machine{Root: root}).Record(); now.Sub(r.Since) < replacementAge {
		f.Replacement = r.Installation
	}
	return f
}
