package system

import (
	"context"
	"sync"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// migration converts the machine's data at the boot, and finishes that once the running release is confirmed.
type migration struct {
	data migrate.Machine

	mu        sync.Mutex // guards what follows, and is held while the data change
	converted bool
}

// check fails for data of a later release, before anything changes them.
func (g *migration) check(context.Context) error {
	_, err := g.data.Format()
	return err
}

func (g *migration) convert() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	err := g.data.Convert()
	g.converted = err == nil
	return err
}

// finish does nothing unless convert has succeeded.
func (g *migration) finish() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.converted {
		return nil
	}
	return g.data.Finish()
}

// handBack does nothing unless convert has succeeded.
func (g *migration) handBack(context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.converted {
		return nil
	}
	return g.data.HandBack()
}

// migrate converts the data. A failure ends a trial. Any other boot goes on, as on a full disk, and the next one tries again.
func (m *machine) migrate(context.Context) error {
	err := m.migration.convert()
	if m.slot.current() != nil {
		return err
	}
	if err != nil {
		m.log.Printf("the data of an earlier release are not converted: %v", err)
	}
	m.finishMigration()
	return nil
}

// finishMigration removes what only the release before needs, if the running one is confirmed or the machine has no other.
func (m *machine) finishMigration() {
	if running, _ := m.slot.status(); running.Name != "" && running.State != status.SlotConfirmed {
		return
	}
	if err := m.migration.finish(); err != nil {
		m.log.Printf("the migration is not finished, and the next boot tries again: %v", err)
	}
}
