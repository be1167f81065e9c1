package stage

import (
	"context"
	"fmt"

	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// checkQuorum refuses a restore that leaves the cluster alone, if its reboot would end the quorum that other servers share.
func (r Restore) checkQuorum(ctx context.Context, c Choice) error {
	if c.Cluster || r.FromSeed {
		return nil
	}
	st, _ := r.Store.Status(ctx) // an agent has no store, and one that does not answer is no part of a quorum
	if !holdsQuorum(st) {
		return nil
	}
	return fmt.Errorf("the restore reboots this server, which would end the store's quorum: %s. "+
		"For a volume of a dead machine, or one whose directory is missing, run `cairnctl volumes recover NAMESPACE/CLAIM`, which reboots nothing", st.VotersText())
}

// holdsQuorum reports whether a store of several voters has a quorum, and would have none without the member that st describes.
func holdsQuorum(st storeapi.Status) bool {
	voters, othersOnline := 0, 0
	for _, m := range st.Members {
		if m.Role != "voter" {
			continue
		}
		if voters++; m.Online && m.ID != st.ID {
			othersOnline++
		}
	}
	return st.Quorum && voters > 1 && 2*othersOnline <= voters
}
