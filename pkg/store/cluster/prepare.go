package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/store/damage"
	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/snapshot"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// Files and directories in the store's directory, beside the member's own.
const (
	bookFile    = "addresses.json"
	damagedDir  = storeapi.DamagedDir
	reserveFile = "reserve"
	// startReserveFile is released only by a start on a full disk.
	startReserveFile = "reserve-start"
	// The same two for inodes.
	inodesDir      = "reserve-inodes"
	startInodesDir = "reserve-start-inodes"
)

// markInterval is how often the node notes how far the log has come.
const markInterval = 10 * time.Minute

// preparation makes a member's directory ready before the member starts.
type preparation struct {
	*shared
	replaces uint64 // the member whose data were set aside
}

// run inspects the member's directory before dqlite reads it. It repairs what a power cut left. It sets a damaged directory aside
// if other members have the data.
func (p *preparation) run() error {
	if _, err := FinishRestore(p.config.Dir); err != nil {
		return err
	}
	dir := memberDir(p.config.Dir)
	report, err := damage.Inspect(dir)
	if err != nil {
		return err
	}
	for _, f := range report.Findings {
		p.log.Info("store: found in the member's directory", "state", f.State, "file", f.File, "finding", f.Text)
	}
	if report.Damaged() {
		if err := p.setAside(report); err != nil {
			return err
		}
	} else if err := damage.Repair(report); err != nil {
		return err
	}
	return p.rejoin(report.Empty)
}

// setAside moves a damaged directory away if other members have the data. If nobody has, keepLastCopy decides.
func (p *preparation) setAside(report damage.Report) error {
	others, err := p.others()
	if err != nil {
		return err
	}
	sole, err := soleVoter(p.config)
	if err != nil {
		return err
	}
	if p.config.Network == nil || sole || len(others) == 0 {
		return p.keepLastCopy(report, others)
	}
	if id, err := member.ReadIdentity(report.Dir); err == nil {
		p.replaces = id.ID
	}
	path, err := damage.SetAside(report, filepath.Join(p.config.Dir, damagedDir))
	if path == "" {
		return err
	}
	p.log.Error("store: this member's data are damaged; they were set aside, and the member gets a copy from the others",
		"damage", report.Err(), "path", path, "error", err)
	return nil
}

// keepLastCopy lets the only voter start if a power cut can explain what was found. Otherwise it returns an error that says what
// to do.
func (p *preparation) keepLastCopy(found damage.Report, standbys []peer.Entry) error {
	report, err := damage.InspectLastCopy(found.Dir)
	if err != nil {
		return err
	}
	if !report.Damaged() {
		p.log.Warn("store: the last write is dropped as unfinished, because a power cut explains it too", "damage", found.Err())
		return damage.Repair(report)
	}
	err = damage.Refusal(report, p.newestSnapshot())
	if len(standbys) > 0 {
		return fmt.Errorf("%w. A standby has a copy, perhaps without the last writes: `cairnctl store recover` on %s makes a cluster of it", err, standbys[0].Name)
	}
	return err
}

// rejoin makes a member without data join the members that its address book or its machine knows. It must not found a second
// cluster beside theirs. empty says that the member has no log entry: it may have begun to join without being taken in yet.
func (p *preparation) rejoin(empty bool) error {
	id, err := member.ReadIdentity(memberDir(p.config.Dir))
	missing := errors.Is(err, fs.ErrNotExist)
	noData := missing || err == nil && empty
	if !noData || len(p.config.Join) > 0 || p.config.Network == nil {
		return nil
	}
	if !missing && id.ID == member.BootstrapID {
		return p.mayBegin() // A founder would begin a cluster, whatever the join list says.
	}
	others, err := p.others()
	if err != nil {
		return err
	}
	for _, e := range others {
		p.config.Join = append(p.config.Join, e.Addresses...)
	}
	p.config.Join = p.config.places()
	if len(p.config.Join) > 0 {
		p.log.Warn("store: this machine has no data of the store and knows of other members: it joins them", "by", p.config.Join,
			"if they are gone for good", "restore a snapshot (cairnctl store restore)")
		return nil
	}
	if !missing {
		return nil
	}
	// The number of voters is noted outside of the member's directory, and outlasts it.
	if sole, err := soleVoter(p.config); err != nil || !sole {
		return errors.Join(err, errors.New("this machine was one of several members, its data are gone and it knows no address of the others: give --join; it must not found a second cluster"))
	}
	return p.mayBegin()
}

// mayBegin refuses to begin a store if the data of an earlier one are gone. The cluster would take the empty store for that one,
// and stop everything that runs.
func (p *preparation) mayBegin() error {
	if p.config.Begun == "" {
		return nil
	}
	_, err := os.Lstat(p.config.Begun)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("check whether the store was begun before: %w", err)
	}
	return fmt.Errorf("this server's store was begun before, and its data are gone from %s: it does not begin an empty one in their place. "+
		"Restore a snapshot with `cairnctl store restore`, or remove %s to begin anew with nothing", memberDir(p.config.Dir), p.config.Begun)
}

// others returns the other members in the address book.
func (s *shared) others() ([]peer.Entry, error) {
	entries, err := peer.ReadBook(filepath.Join(s.config.Dir, bookFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		s.log.Warn("store: the address book is damaged", "error", err)
		return nil, nil
	}
	var others []peer.Entry
	for _, e := range entries {
		if e.Name != s.config.Name {
			others = append(others, e)
		}
	}
	return others, nil
}

// newestSnapshot returns the path of the newest snapshot that is whole, or "".
func (p *preparation) newestSnapshot() string {
	info, damaged := snapshot.Newest(snapshotsDir(p.config.Dir))
	for _, err := range damaged {
		p.log.Warn("store: a snapshot is damaged", "error", err)
	}
	if info == nil {
		return ""
	}
	return info.Path
}
