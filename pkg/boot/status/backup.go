package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Backup says whether backups leave the machine.
type Backup struct {
	Target string      `json:"target,omitempty"` // empty without cairn.backup
	Last   *SentBackup `json:"last"`             // nil if none has left the machine
	Next   time.Time   `json:"next,omitzero"`    // zero if none is scheduled, or if one is Due
	// Due says that the machine should send a backup now. Overdue says that it has been so for a day.
	Due     bool `json:"due,omitempty"`
	Overdue bool `json:"overdue,omitempty"`
	Running bool `json:"running,omitempty"`
	// Error is why the last attempt failed. FailingS is the time since the first failure in a row.
	Error    string  `json:"error,omitempty"`
	FailingS Seconds `json:"failing_s,omitempty"`
	// Claims, as NAMESPACE/NAME, and the files of StaticPods are in the next backup. LeftOut is not.
	Claims     []string  `json:"claims,omitempty"`
	StaticPods []string  `json:"static_pods,omitempty"`
	LeftOut    Omissions `json:"left_out,omitempty"`
	// Recipients can decrypt the next backup.
	Recipients config.Recipients `json:"recipients,omitzero"`
	// NothingToSend says that the machine is an agent without Claims and StaticPods.
	NothingToSend bool `json:"nothing_to_send,omitempty"`
}

// SentBackup is a backup that has arrived at its target.
type SentBackup struct {
	Name     string    `json:"name"`
	Target   string    `json:"target"`
	Time     time.Time `json:"time"` // when it began
	AgeS     Seconds   `json:"age_s,omitempty"`
	Bytes    int64     `json:"bytes"`
	Warnings []string  `json:"warnings,omitempty"`
	// Claims are in it, LeftOut is not, and Recipients can decrypt it. Release 0.1.0 recorded none of them.
	Claims     []string  `json:"claims,omitempty"`
	LeftOut    Omissions `json:"left_out,omitempty"`
	Recipients []string  `json:"recipients,omitempty"`
	// Predecessor is the backup of another cluster that this one must not supersede. It is empty unless this one was set aside.
	Predecessor string `json:"predecessor,omitempty"`
}

// mostNames is how many names a line of the status has. Its JSON has all.
const mostNames = 8

// Lines describes b for people.
func (b *Backup) Lines() []string {
	lines := []string{"nothing to send: this agent has no claim and no static pod to back up"}
	if !b.NothingToSend {
		lines = slices.Concat(b.progressLines(), b.contentLines())
	}
	if len(b.LeftOut) > 0 {
		for _, line := range b.LeftOut.Lines(mostNames) {
			lines = append(lines, "left out: "+line)
		}
	}
	for i, line := range lines {
		lines[i] = problem.Printable(line)
	}
	return lines
}

// contentLines say what backups have and who can decrypt them, and how the last one differs.
func (b *Backup) contentLines() (lines []string) {
	add := func(text string, names []string) {
		if len(names) > 0 {
			lines = append(lines, text+listed(names, mostNames))
		}
	}
	add("backups have the claims ", b.Claims)
	add("backups have the static pods ", b.StaticPods)
	lines = append(lines, b.Recipients.Lines()...)
	switch last := b.Last; {
	case last == nil:
	case len(last.LeftOut) == 0:
		lines = append(lines, "the last one is of an earlier release: it has no static pods, and only claims that opted in")
	default:
		add("the last one lacks the claims ", slices.DeleteFunc(slices.Clone(b.Claims), func(c string) bool { return slices.Contains(last.Claims, c) }))
		if !slices.Equal(last.Recipients, b.Recipients.Names) {
			add("the last one is encrypted to ", last.Recipients)
		}
	}
	return lines
}

// progressLines say when the last backup left, and when the next one does.
func (b *Backup) progressLines() []string {
	lines := []string{b.age()}
	if b.Last != nil {
		lines[0] += fmt.Sprintf(": %.1f MB to %s", float64(b.Last.Bytes)/1e6, b.Last.Target)
		for _, warning := range b.Last.Warnings {
			lines = append(lines, "warning: "+warning)
		}
	}
	if b.Error != "" {
		lines = append(lines, "the last attempt failed: "+b.Error)
	}
	switch {
	case b.Target == "":
		lines = append(lines, "cairn.backup has no target; see `cairnctl help backup-schedule`")
	case b.Running:
		lines = append(lines, "one is on its way to "+b.Target)
	case b.Due:
		lines = append(lines, "the next one is due, for "+b.Target)
	case b.Next.IsZero():
		lines = append(lines, "none is scheduled; `cairnctl backup send` sends one")
	default:
		lines = append(lines, "the next one is at "+b.Next.Format("2006-01-02 15:04 MST"))
	}
	return lines
}

func (b *Backup) age() string {
	if b.Last == nil {
		return "no backup has left this machine"
	}
	return "the last backup left this machine " + b.Last.AgeS.Rough() + " ago"
}
