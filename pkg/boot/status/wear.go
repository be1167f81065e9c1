package status

import (
	"fmt"
	"strings"
)

// Wear is what eMMC and NVMe disks say about their wear. It does not change the verdict.
type Wear struct {
	Disks []DiskWear `json:"disks,omitempty"`
	Error string     `json:"error,omitempty"` // why the list may be incomplete
}

// DiskWear is the estimate of one disk.
type DiskWear struct {
	Name        string `json:"name"`
	UsedPercent int    `json:"used_percent"`          // of its rated life; can exceed 100
	ReserveLow  bool   `json:"reserve_low,omitempty"` // it has used up most of its spare blocks
}

func (d DiskWear) used() string {
	text := fmt.Sprintf("has used %d%% of its rated life", d.UsedPercent)
	if d.ReserveLow {
		text += ", and most of its spare blocks"
	}
	return text
}

// Lines describes w for people.
func (w *Wear) Lines() []string {
	var lines []string
	for _, d := range w.Disks {
		lines = append(lines, d.Name+" "+d.used())
	}
	if w.Error != "" {
		lines = append(lines, "unknown: "+strings.ReplaceAll(w.Error, "\n", "; "))
	}
	return lines
}
