// Package nodeupgrade defines how the cluster and a machine talk about upgrades: by two annotations on the machine's Node. The
// roll-out controller writes Wanted. The machine's daemon reads it there, and answers with State.
//
// A roll-out has two orders for each machine. Prepare has it write and verify the inactive slot while it goes on working; all
// machines may do that at the same time. Restart has it drain, arm the slot and restart, which is one server's turn at a
// time. So the uplink matters for the first order only.
//
// An order is answered by its ID: a State whose Order is another one is about something older.
package nodeupgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/cluster/versioned"
)

// The annotations of a Node.
const (
	WantedAnnotation = "cairn-os.io/upgrade-wanted" // Wanted, as JSON
	StateAnnotation  = "cairn-os.io/upgrade-state"  // State, as JSON
	// CordonAnnotation marks a cordon that the machine has made to restart, and takes back when it has: not an operator's.
	CordonAnnotation = "cairn-os.io/cordoned-to-restart"
)

// DisklessLabel marks a Node that gets its release from the network at each start. It gets no orders.
const DisklessLabel = "cairn-os.io/diskless"

// Step is what a machine is to do.
type Step string

// The orders.
const (
	Prepare Step = "prepare" // write and verify the inactive slot, and go on working
	Restart Step = "restart" // drain, arm and restart into what is prepared
)

// Wanted is an order to one machine. Without the annotation nothing is wanted of it.
type Wanted struct {
	ID      string `json:"id"`      // of this order: a new one for each order
	Upgrade string `json:"upgrade"` // name of the Upgrade object, for people
	Version string `json:"version"` // of Cairn
	Source  string `json:"source,omitempty"`
	Step    Step   `json:"step"`
	// DrainS is how many seconds the eviction of pods may take before the machine restarts all the same; 0 for the default.
	DrainS int `json:"drain_s,omitempty"`
	// DropDrivers are modules, driver sets, or "all": Version may lack them though the machine uses them.
	DropDrivers []string `json:"drop_drivers,omitempty"`
}

// Phase is where a machine stands.
type Phase string

// The phases.
const (
	Idle       Phase = "Idle"       // nothing is under way
	Preparing  Phase = "Preparing"  // the inactive slot is being written
	Prepared   Phase = "Prepared"   // the inactive slot holds the wanted version, verified
	Draining   Phase = "Draining"   // pods are being evicted
	Restarting Phase = "Restarting" // the machine restarts
	Trial      Phase = "Trial"      // the new version runs and is judged
	Done       Phase = "Done"       // the wanted version runs and is confirmed
	Failed     Phase = "Failed"     // it was refused, or the machine went back: Reason says why
)

// Away says whether a machine in that phase is going down, is down, or is not sure yet to keep what it runs.
func (p Phase) Away() bool { return p == Draining || p == Restarting || p == Trial }

// State is what a machine tells of itself.
type State struct {
	Order   string    `json:"order,omitempty"` // ID of the order that this answers
	Phase   Phase     `json:"phase"`
	Version string    `json:"version"` // that runs
	Slot    slot.Slot `json:"slot"`    // that runs
	// TimeZone is the machine's cairn.time_zone, by which its window opens; "" is UTC.
	TimeZone string `json:"time_zone,omitempty"`
	// Percent is how far Preparing is.
	Percent int `json:"percent,omitempty"`
	// Reason is a word in CamelCase and Message a sentence for people, of Failed. Preparing and Prepared may have a Message as
	// well: what went wrong and is tried again.
	Reason  string    `json:"reason,omitempty"`
	Message string    `json:"message,omitempty"`
	Since   time.Time `json:"since"` // of the Phase
}

// maxText is the longest annotation that is read, in bytes.
const maxText = 16 << 10

// format is the newest format of both annotations that this release reads; see package versioned.
const format = 1

// Encode returns the annotation's text.
func (w Wanted) Encode() (string, error) { return encode(w) }

// Encode returns the annotation's text.
func (s State) Encode() (string, error) { return encode(s) }

func encode(v any) (string, error) {
	data, err := json.Marshal(v)
	if err != nil {
		return "", fmt.Errorf("encode annotation: %w", err)
	}
	return string(data), nil
}

// DecodeWanted reads an order. Fields that this version does not know are passed over: a newer server may have written it.
func DecodeWanted(text string) (Wanted, error) {
	var w Wanted
	if err := decode(text, &w); err != nil {
		return Wanted{}, fmt.Errorf("annotation %s: %w", WantedAnnotation, err)
	}
	switch {
	case w.ID == "":
		return Wanted{}, fmt.Errorf("annotation %s: it has no id", WantedAnnotation)
	case w.Version == "":
		return Wanted{}, fmt.Errorf("annotation %s: it names no version", WantedAnnotation)
	case w.Step != Prepare && w.Step != Restart:
		return Wanted{}, fmt.Errorf("annotation %s: step %q: must be %q or %q", WantedAnnotation, w.Step, Prepare, Restart)
	case w.DrainS < 0:
		return Wanted{}, fmt.Errorf("annotation %s: drain_s is negative", WantedAnnotation)
	}
	return w, nil
}

// DecodeState reads what a machine tells.
func DecodeState(text string) (State, error) {
	var s State
	if err := decode(text, &s); err != nil {
		return State{}, fmt.Errorf("annotation %s: %w", StateAnnotation, err)
	}
	if s.Phase == "" || s.Version == "" {
		return State{}, fmt.Errorf("annotation %s: phase or version is missing", StateAnnotation)
	}
	return s, nil
}

func decode(text string, v any) error {
	if len(text) > maxText {
		return errors.New("it is too long")
	}
	return versioned.Unmarshal([]byte(text), format, v)
}
