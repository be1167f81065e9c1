package send

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newSender returns the Sender of a server that keeps two backups in a folder.
func newSender(t *testing.T) Sender {
	s := Sender{Root: t.TempDir(), Config: new(config.Config)}
	s.Config.Cairn.Backup = config.Backup{Folder: t.TempDir(), Retention: 2}
	must(t, errors.Join(os.MkdirAll(s.Root+layout.NodeDir, 0o700), os.MkdirAll(s.Root+layout.RunDir, 0o700)))
	return s
}

// TestDeliver sends a third backup. The oldest may go only if that one is complete, has arrived, and is noted.
func TestDeliver(t *testing.T) {
	for _, tt := range []struct {
		name                         string
		incomplete, cutOff, readOnly bool
		want                         []int // the numbers at the target
		count                        int   // in the record
	}{
		{name: "complete", want: []int{2, 3}, count: 3},
		{name: "a volume is missing", incomplete: true, want: []int{1, 2, 3}, count: 3},
		{name: "cut off", cutOff: true, want: []int{1, 2}, count: 2},
		{name: "the record cannot be written", readOnly: true, want: []int{1, 2, 3}},
	} {
		s := newSender(t)
		folder, err := target.Open(s.Config, func() {})
		must(t, err)
		for number := 1; number <= 3; number++ {
			last := number == 3
			s.Write = func(_ context.Context, w io.Writer, _ backup.Keys) (summary backup.Summary, err error) {
				summary.Incomplete = last && tt.incomplete
				if _, err = io.WriteString(w, "backup"); last && tt.cutOff {
					err = errors.New("cut off")
				}
				return summary, err
			}
			record, err := s.machine().Begin(time.Now())
			must(t, err)
			if last && tt.readOnly {
				must(t, errors.Join(os.RemoveAll(s.Root+layout.NodeDir), os.WriteFile(s.Root+layout.NodeDir, nil, 0o600)))
			}
			alive := false
			_, err = s.deliver(t.Context(), folder, record, func() { alive = true })
			if fails := last && (tt.cutOff || tt.readOnly); (err != nil) != fails || !alive {
				t.Errorf("%s: backup %d: %v, a sign of life: %v; want an error: %v", tt.name, number, err, alive, fails)
			}
		}
		all, err := folder.List(t.Context())
		must(t, err)
		var got []int
		for _, f := range all {
			got = append(got, f.Number)
		}
		if slices.Sort(got); !slices.Equal(got, tt.want) || s.machine().Record().Count != tt.count {
			t.Errorf("%s: the target has %v, the record counts %d; want %v, %d", tt.name, got, s.machine().Record().Count, tt.want, tt.count)
		}
	}
}

func TestSendRefuses(t *testing.T) {
	for _, tt := range []struct {
		name    string
		prepare func(Sender)
		want    string
		noted   bool // for the status
	}{
		{"no target", func(s Sender) { s.Config.Cairn.Backup = config.Backup{} }, target.ErrNone.Error(), false},
		{"an agent without volumes", func(s Sender) { s.Config.Cairn.Role = config.RoleAgent }, "there is nothing to send", false},
		{"the drive is not mounted", func(Sender) {}, "on the machine's own data disk", true},
		{"another is on its way", func(s Sender) {
			lock, err := s.machine().Lock()
			must(t, err)
			t.Cleanup(lock.Release)
		}, schedule.ErrRunning.Error(), false},
	} {
		s := newSender(t)
		tt.prepare(s)
		_, err := s.Send(t.Context())
		if noted := s.machine().Status(time.Now()).Error != ""; !strings.Contains(fmt.Sprint(err), tt.want) || noted != tt.noted {
			t.Errorf("%s: %v, noted %v; want %q, %v", tt.name, err, noted, tt.want, tt.noted)
		}
	}
}

// TestFetcher checks which backup a machine takes if its predecessor's is older than its own.
func TestFetcher(t *testing.T) {
	now := time.Now()
	for _, tt := range []struct {
		name        string
		age         time.Duration
		files       []string
		predecessor bool
	}{
		{"a new machine", time.Hour, []string{sources.Effective}, true},
		{"an old one", 2 * replacementAge, []string{sources.Effective}, false},
		{"a new one that was restored", time.Hour, []string{sources.Effective, sources.Restored}, false},
		{"a workstation", time.Hour, nil, false},
	} {
		s := newSender(t)
		for _, path := range tt.files {
			must(t, errors.Join(os.MkdirAll(filepath.Dir(s.Root+path), 0o700), os.WriteFile(s.Root+path, nil, 0o600)))
		}
		record, err := s.machine().Begin(now.Add(-tt.age))
		must(t, err)
		own, dead := target.Name("till", now, record.Installation, 1), target.Name("till", now.Add(-3*replacementAge), "0000dead", 9)
		for _, name := range []string{own, dead} {
			must(t, os.WriteFile(filepath.Join(s.Config.Cairn.Backup.Folder, name), nil, 0o600))
		}
		folder, err := target.Open(s.Config, func() {})
		must(t, err)
		all, err := folder.List(t.Context())
		must(t, err)
		chosen, _, err := Fetcher(s.Root, now).Choose(all, &config.Config{Hostname: "till"})
		if err != nil || (chosen.Name == dead) != tt.predecessor {
			t.Errorf("%s takes %s, %v; want the predecessor's: %v", tt.name, chosen.Name, err, tt.predecessor)
		}
	}
}
