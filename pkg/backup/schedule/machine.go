package schedule

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/backup/scope"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	recordPath  = layout.NodeDir + "/backup.json"
	failurePath = layout.RunDir + "/backup-failure.json"
	lockPath    = layout.RunDir + "/backup-send.lock"
	idPath      = "/etc/machine-id"

	// overdueAfter leaves room for a machine that is off at night, and for a slow uplink. Failures are reported at once.
	overdueAfter = 24 * time.Hour
	// clockSlack is how far the clock may be behind the last backup. A board without a battery starts a little in the past.
	clockSlack = time.Hour
	// spread is the time over which the machines with one schedule start their backups.
	spread = 15 * time.Minute
)

// Machine is a server or an agent, as far as backups are concerned.
type Machine struct {
	Root   string // of its files; "/" except in tests
	Server bool
	Config config.Backup
	Zone   *time.Location // of the schedule
	// Recipients are for the status.
	Recipients config.Recipients
}

// Record is what a machine remembers of its backups. No backup contains it.
type Record struct {
	// Installation marks the backups of this machine until its disk is erased. It is random, so a replacement with the same name
	// and configuration does not take the dead machine's backups for its own.
	Installation string    `json:"installation"`
	Since        time.Time `json:"since"` // the first attempt
	// Count is how many backups have arrived. It orders them even if the clock jumps.
	Count   int                `json:"count"`
	Last    *status.SentBackup `json:"last,omitempty"`
	Arrived time.Time          `json:"arrived,omitzero"` // when Last was complete
}

// failure is the latest of the attempts that failed in a row.
type failure struct {
	Target string    `json:"target"`
	Since  time.Time `json:"since"`
	Error  string    `json:"error"`
}

// Record returns the machine's record. If the file is missing or damaged, the record is empty: the machine then counts as a new
// installation, which removes none of the earlier backups.
func (m Machine) Record() Record { return load[Record](m.path(recordPath)) }

// Begin returns the record for a new backup, and creates it at the first one. The caller holds the Lock.
func (m Machine) Begin(now time.Time) (Record, error) {
	if r := m.Record(); r.Installation != "" {
		return r, nil
	}
	var id [4]byte
	_, _ = rand.Read(id[:]) // never fails
	r := Record{Installation: hex.EncodeToString(id[:]), Since: now}
	return r, save(m.path(recordPath), r)
}

// Succeeded saves r, whose Last has arrived, and forgets earlier failures. The caller holds the Lock.
func (m Machine) Succeeded(r Record) error {
	if err := save(m.path(recordPath), r); err != nil {
		return err
	}
	return atomicfile.Remove(m.path(failurePath))
}

// Failed notes why an attempt failed.
func (m Machine) Failed(cause error, now time.Time) error {
	f := load[failure](m.path(failurePath))
	if f.Target != m.Config.Target() {
		f = failure{Target: m.Config.Target(), Since: now}
	}
	f.Error = cause.Error()
	return save(m.path(failurePath), f)
}

// Status returns the state of the machine's backups. It does not touch the target, which may hang. It returns nil on an agent that
// has neither a target nor anything to back up.
func (m Machine) Status(now time.Time) *status.Backup {
	r := m.Record()
	s, err := scope.Of(m.Root, m.Server)
	st := &status.Backup{
		Target: m.Config.Target(), Last: r.Last, Running: m.running(),
		Claims: s.Claims(), StaticPods: s.StaticPods, LeftOut: s.LeftOut, Recipients: m.Recipients,
	}
	st.NothingToSend = !m.Server && len(s.Volumes)+len(s.StaticPods) == 0 && err == nil // if the list is damaged, the backup fails and says so
	if r.Last != nil {
		st.Last.AgeS = status.InSeconds(max(now.Sub(r.Last.Time), 0))
	}
	if st.NothingToSend && st.Target == "" {
		return nil
	}
	if st.NothingToSend || st.Target == "" {
		return st
	}
	if f := load[failure](m.path(failurePath)); f.Target == st.Target {
		st.Error, st.FailingS = f.Error, status.InSeconds(max(now.Sub(f.Since), 0))
	}
	if m.next(now).IsZero() {
		return st
	}
	scheduled := r.Since
	if r.Last != nil {
		scheduled = m.next(r.Arrived)
	}
	targetHasNone := r.Last == nil || r.Last.Target != st.Target
	clockWentBack := r.Arrived.Sub(now) > clockSlack
	switch {
	case !now.Before(scheduled):
		st.Due, st.Overdue = true, !scheduled.IsZero() && now.Sub(scheduled) > overdueAfter
	case targetHasNone, clockWentBack, st.Error != "":
		st.Due = true
	default:
		st.Next = scheduled
	}
	return st
}

// next returns the machine's first scheduled time after t, or the zero time if backups are manual.
func (m Machine) next(t time.Time) time.Time {
	offset := m.offset()
	next := m.Config.Next(t.Add(-offset).In(m.Zone))
	if next.IsZero() {
		return next
	}
	return next.Add(offset)
}

// offset returns how long after the times of its schedule this machine starts. It is less than spread, and always the same.
func (m Machine) offset() time.Duration {
	id, _ := os.ReadFile(m.path(idPath)) // without it, the machine starts on time
	return time.Duration(crc32.ChecksumIEEE(id)) * time.Second % spread
}

func (m Machine) path(name string) string { return filepath.Join(m.Root, name) }

// load returns the value in a JSON file, or the zero value if it cannot be read.
func load[T any](path string) T {
	var value, zero T
	data, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(data, &value) != nil {
		return zero
	}
	return value
}

func save(path string, value any) error {
	data, err := json.Marshal(value)
	if err == nil {
		err = atomicfile.Write(path, data, 0o600)
	}
	if err != nil {
		return fmt.Errorf("keep track of backups: %w", err)
	}
	return nil
}
