package upgrade

import (
	"fmt"

	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

// A trial needs as much free space as the kubelet does by default. With less the kubelet evicts pods and starts few new ones, so
// a good release would fail its trial and go into quarantine.
const (
	freePercent = 5
	// plenty is enough on any disk, in bytes. The owner of a large disk may have lowered the kubelet's limit.
	plenty = 5 << 30
)

// Space is the size of a file system and what pods may still use of it, in bytes and in inodes.
type Space struct{ Size, Free, Inodes, FreeInodes int64 }

// roomForTrial returns an error if the data disk is too full to judge a new release.
func (e Engine) roomForTrial() error {
	if e.DataDisk == nil {
		return nil
	}
	s, err := e.DataDisk()
	if err != nil {
		return fmt.Errorf("look at the data disk: %w", err)
	}
	if need := min(s.Size*freePercent/100, plenty); s.Free < need {
		return fmt.Errorf("the data disk is full: /var has %s free, and a new release needs %s for its trial; delete files or volumes there",
			history.Bytes(s.Free), history.Bytes(need))
	}
	if need := s.Inodes * freePercent / 100; s.FreeInodes < need {
		return fmt.Errorf("the data disk is full: /var has %d inodes free, and a new release needs %d for its trial; delete files there", s.FreeInodes, need)
	}
	return nil
}

// refuseFullDisk refuses a new upgrade that would come to its trial. The slots are partitions of their own, so preparing needs no
// room. What is prepared or begun is not refused, which would give it up: it waits before its snapshot.
func (r *run) refuseFullDisk() {
	if r.request.Prepare || r.plan.Resumes != "" {
		return
	}
	if err := r.roomForTrial(); err != nil {
		r.refuse("%v", err)
	}
}
