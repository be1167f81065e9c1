package status

import (
	"fmt"
	"strings"
	"time"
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
	// Claims are those that have opted in and have their volume on this machine, as NAMESPACE/NAME.
	Claims []string `json:"claims,omitempty"`
	// NothingToSend says that the machine is an agent without Claims.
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
}

// Lines describes b for people.
func (b *Backup) Lines() []string {
	if b.NothingToSend {
		return []string{"nothing to send: no volume on this agent has opted in"}
	}
	lines := []string{b.age()}
	if b.Last != nil {
		lines[0] += fmt.Sprintf(": %.1f MB to %s", float64(b.Last.Bytes)/1e6, b.Last.Target)
		for _, warning := range b.Last.Warnings {
			lines = append(lines, "warning: "+strings.Join(strings.Fields(warning), " "))
		}
	}
	if b.Error != "" {
		lines = append(lines, "the last attempt failed: "+strings.Join(strings.Fields(b.Error), " "))
	}
	switch {
	case b.Target == "" && len(b.Claims) > 0:
		lines = append(lines, "cairn.backup has no target, although these claims have opted in: "+strings.Join(b.Claims, ", "))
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
