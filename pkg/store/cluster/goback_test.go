//go:build cgo

package cluster

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/store/powerloss"
	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/member"
)

// upgradeData makes the data of a node that is stopped those of a newer release.
func upgradeData(t *testing.T, dir string) {
	t.Helper()
	m, err := member.Start(member.Options{Dir: memberDir(dir), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	connector, err := m.Connector()
	if err != nil {
		t.Fatal(err)
	}
	db := sql.OpenDB(connector)
	defer db.Close()
	if _, err := db.ExecContext(t.Context(), "UPDATE meta SET format = 99"); err != nil {
		t.Fatal(err)
	}
}

// refused runs a node on data that it cannot read.
func refused(t *testing.T, c Config) *store.FormatError {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), formLimit)
	defer cancel()
	c.Ready = nil
	err := Run(ctx, c)
	var other *store.FormatError
	if !errors.As(err, &other) {
		t.Fatalf("Run() = %v; want a refusal of the format", err)
	}
	return other
}

// TestGoBack rolls a release back that had changed the format of the only member's data.
func TestGoBack(t *testing.T) {
	c := newTestCluster(t)
	n := c.add(lone, func(c *Config) { c.SnapshotKeep = 1 })
	ask := operator(t, n)
	putKeys(t, c.client(t, n), "/old/", 20)
	if _, err := ask.TakeForUpgrade(t.Context()); err != nil {
		t.Fatal(err)
	}
	putKeys(t, c.client(t, n), "/new/", 5)
	for range 2 { // which takes the place of the first among the scheduled ones
		putKeys(t, c.client(t, n), "/more/", 1)
		if _, err := ask.Take(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	c.halt(n)
	upgradeData(t, n.config.Dir)

	lost, err := GoBack(t.Context(), n.config.Dir, refused(t, n.config), c.log)
	if err != nil || lost.Until.Before(lost.Since) || !strings.Contains(lost.String(), "a newer release wrote the data") {
		t.Fatalf("GoBack() = %v, %v", lost, err)
	}
	for range 2 {
		c.start(n)
		wantKeys(t, c.client(t, n), map[string]int{"/old/": 20, "/new/": 0, "/more/": 0})
		if s, err := c.status(n); err != nil || s.Loss == nil || *s.Loss != lost {
			t.Errorf("the status tells of %v, %v; want %v", s.Loss, err, lost)
		}
		if aside, err := os.ReadDir(lost.Kept); err != nil || len(aside) == 0 {
			t.Errorf("nothing is in %s, %v; want the newer data", lost.Kept, err)
		}
		c.halt(n)
	}
	c.start(n)
	if _, err := ask.TakeForUpgrade(t.Context()); err != nil {
		t.Fatal(err)
	}
	if s, err := c.status(n); err != nil || s.Loss != nil {
		t.Errorf("at the next upgrade the status tells of %v, %v; want nothing", s.Loss, err)
	}
}

// TestGoBackWithoutSnapshot changes nothing.
func TestGoBackWithoutSnapshot(t *testing.T) {
	c := newTestCluster(t)
	n := c.add(lone)
	c.halt(n)
	upgradeData(t, n.config.Dir)
	why := refused(t, n.config)
	if _, err := GoBack(t.Context(), n.config.Dir, why, c.log); !errors.Is(err, why) || !strings.Contains(err.Error(), "no snapshot from before an upgrade") {
		t.Errorf("GoBack() = %v", err)
	}
	refused(t, n.config)
}

// TestDecline: where there are other members, nothing is restored. The member says why it does not serve.
func TestDecline(t *testing.T) {
	c := newTestCluster(t)
	first, second := c.add(), c.add()
	if _, err := operator(t, first).TakeForUpgrade(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.roles(first, "n1 voter", "n2 standby")
	c.halt(second)
	c.halt(first)
	upgradeData(t, first.config.Dir)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	first.config.Ready = nil
	go func() { ended <- Run(ctx, first.config) }()
	for deadline := time.Now().Add(formLimit); ; time.Sleep(50 * time.Millisecond) {
		s, err := c.status(first)
		if s.Phase == "unreadable" && strings.Contains(s.Message, "takes no part") && !s.Quorum {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("the status is %+v, %v; want a member that says why it takes no part", s, err)
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v", err)
	}
	if _, err := os.Stat(filepath.Join(first.config.Dir, damagedDir)); err == nil {
		t.Error("data were set aside")
	}
}

// TestGoBackPowerCut cuts the power at any point of going back. What is left are the newer data, and no word of a loss, or
// the snapshot's, and the loss.
func TestGoBackPowerCut(t *testing.T) {
	lane.Long(t, 1, lane.Unit)
	if err := powerloss.Available(); err != nil {
		t.Skip(err)
	}
	c := newTestCluster(t)
	n := c.add(lone)
	putKeys(t, c.client(t, n), "/old/", 20)
	if _, err := operator(t, n).TakeForUpgrade(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.halt(n)
	upgradeData(t, n.config.Dir)
	why := refused(t, n.config)
	former, err := member.ReadIdentity(memberDir(n.config.Dir))
	if err != nil {
		t.Fatal(err)
	}
	mount := filepath.Join(c.dir, "mount")
	if err := os.Mkdir(mount, 0o700); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	recording, err := powerloss.Record(n.config.Dir, mount, func(dir string) error {
		_, err := GoBack(t.Context(), dir, why, log)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	seed := number(t, seedVariable, rand.Uint64N(1<<32))
	old, states := 0, 0
	cuts := recording.Cuts(int(number(t, cutsVariable, defaultCuts)), seed)
	for _, cut := range append(cuts, recording.End) {
		for _, s := range recording.States(cut, seed, powerloss.Torn, powerloss.DetachedTorn) {
			dir := filepath.Join(c.dir, "cut")
			if err := s.Write(dir); err != nil {
				t.Fatal(err)
			}
			if _, err := FinishRestore(dir); err != nil {
				t.Errorf("%s (%s=%d): %v", s, seedVariable, seed, err)
			}
			now, err := member.ReadIdentity(memberDir(dir))
			lost := readLoss(dir, now.ID)
			if was := now.ID == former.ID; err != nil || was != (lost == nil) || was && cut == recording.End {
				t.Errorf("%s (%s=%d): member %x after %x, %v; the loss is %v", s, seedVariable, seed, now.ID, former.ID, err, lost)
			} else if was {
				old++
			}
			if _, err := GoBack(t.Context(), dir, why, log); err != nil {
				t.Errorf("%s (%s=%d): again: %v", s, seedVariable, seed, err)
			}
			if err := os.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}
			states++
		}
	}
	t.Logf("%d states, %d with the newer data", states, old)
}
