package storeapi

import (
	"fmt"
	"strconv"
	"time"
)

// ID identifies a member. It is written as 16 hexadecimal digits.
type ID uint64

func (id ID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) error {
	parsed, err := ParseID(string(text))
	*id = parsed
	return err
}

// ParseID reads an ID as String writes it.
func ParseID(text string) (ID, error) {
	n, err := strconv.ParseUint(text, 16, 64)
	if err != nil || len(text) != 16 || n == 0 {
		return 0, fmt.Errorf("member ID %q: must be 16 hexadecimal digits", text)
	}
	return ID(n), nil
}

// Member is a member of the store's cluster as its leader knows it.
type Member struct {
	ID   ID     `json:"id"`
	Name string `json:"name"`
	// Role is voter, standby or spare.
	Role    string `json:"role"`
	Witness bool   `json:"witness,omitempty"`
	Zone    string `json:"zone,omitempty"`
	Leader  bool   `json:"leader,omitempty"`
	// Online says that the member answered its leader a moment ago.
	Online    bool      `json:"online"`
	LastSeen  time.Time `json:"lastSeen,omitzero"`
	Addresses []string  `json:"addresses,omitempty"`
}

// Status describes a member and, as far as its leader answers, the cluster.
type Status struct {
	ID   ID     `json:"id"`
	Name string `json:"name"`
	// Phase is one of starting, joining, follower, leader, removed, no-leader and unreadable.
	Phase string `json:"phase"`
	// Message says what is wrong, if anything is, and what to do.
	Message string `json:"message,omitempty"`
	Leader  ID     `json:"leader,omitempty"`
	Term    uint64 `json:"term"`
	// Quorum is true if a majority of the voters is known to be online.
	Quorum   bool     `json:"quorum"`
	Revision int64    `json:"revision,omitempty"` // the leader's
	Size     int64    `json:"size,omitempty"`     // of the database in bytes; the leader's
	Usage    *Usage   `json:"usage,omitempty"`    // the leader's
	Members  []Member `json:"members,omitempty"`
	Disk     Disk     `json:"disk"`
	// Snapshot is the newest one on this member and on the leader.
	Snapshot *Snapshot `json:"snapshot,omitempty"`
	// SnapshotError says why the leader could not take the last one.
	SnapshotError string `json:"snapshotError,omitempty"`
	// Loss is what this member lost by a rollback, until the next upgrade.
	Loss *Loss `json:"loss,omitempty"`
}

// Usage says how full the store is.
type Usage struct {
	// Used is the size of the live objects before compression, and Quota its bound, in bytes.
	Used  int64 `json:"used"`
	Quota int64 `json:"quota"`
	// QuotaOf is the name of the member whose memory or disk sets the quota.
	QuotaOf string `json:"quotaOf"`
	// NearQuota says that the store drops events, AtQuota that it refuses new objects.
	NearQuota bool `json:"nearQuota,omitempty"`
	AtQuota   bool `json:"atQuota,omitempty"`
	// DiskFull says that the store refuses new objects, because the leader's disk has no space or no inodes.
	DiskFull bool `json:"diskFull,omitempty"`
	// Largest is set near and at the quota.
	Largest Group `json:"largest,omitzero"`
}

// Group is the objects of one resource in one namespace.
type Group struct {
	Resource  string `json:"resource"`
	Namespace string `json:"namespace,omitempty"`
	Size      int64  `json:"size"` // in bytes
}

// VotersText says how many of the voters are online.
func (s Status) VotersText() string {
	voters, online := 0, 0
	for _, m := range s.Members {
		if m.Role == "voter" {
			voters++
			if m.Online {
				online++
			}
		}
	}
	return fmt.Sprintf("%d of %d voters online", online, voters)
}

// Loss says that a rollback restored the snapshot from before the upgrade, because a newer release had written the data.
type Loss struct {
	Since time.Time `json:"since"` // when the snapshot was taken
	Until time.Time `json:"until"` // when it was restored
	Kept  string    `json:"kept"`  // the directory with the data that this release cannot read
	Why   string    `json:"why"`
}

func (l Loss) String() string {
	return fmt.Sprintf("what was written from %s to %s is lost: %s. The snapshot from before the upgrade was restored; the newer data are in %s",
		l.Since.UTC().Format(time.DateTime), l.Until.UTC().Format(time.DateTime+" MST"), l.Why, l.Kept)
}

// Disk says how fast the member's disk is.
type Disk struct {
	// Sync is the time of a synchronous write of 4 KiB when the member started.
	Sync time.Duration `json:"syncNanoseconds"`
	// Heartbeat and Election are the intervals that the member derives from Sync.
	Heartbeat time.Duration `json:"heartbeatNanoseconds"`
	Election  time.Duration `json:"electionNanoseconds"`
}

// Join asks the leader to take a member in.
type Join struct {
	ID        ID       `json:"id"`
	Name      string   `json:"name"`
	Addresses []string `json:"addresses"`
	Witness   bool     `json:"witness,omitempty"`
	Zone      string   `json:"zone,omitempty"`
	// Replaces is the member that this machine was before it lost its data.
	Replaces ID `json:"replaces,omitempty"`
}

// Problem is the body of every answer that is not a success.
type Problem struct {
	Error string `json:"error"`
	// Leader is the member that can answer, if the one asked does not lead.
	Leader ID `json:"leader,omitempty"`
}

// Snapshot is a copy of the store in a file on one member.
type Snapshot struct {
	// Name is the name of the file, and Member the ID of the member that has it.
	Name     string    `json:"name"`
	Member   ID        `json:"member"`
	Revision int64     `json:"revision"`
	Size     int64     `json:"size"` // in bytes
	Time     time.Time `json:"time"` // by the clock of then
	// Keys and Hash are set only for a snapshot that was just taken, because a list reads names only. Hash is the SHA-256 at the
	// end of the file, in hexadecimal digits.
	Keys int64  `json:"keys,omitempty"`
	Hash string `json:"hash,omitempty"`
}

// Lead asks the leader to hand leadership to the member To, or to the best one if To is 0.
type Lead struct {
	To ID `json:"to,omitzero"`
}
