// Package damage inspects a member's directory before dqlite runs on it. Its answer is one of three: whole, repairable or
// damaged.
//
// dqlite checks its files when it starts, but misses what matters most. In an open segment it takes any batch that does not match
// its checksum for the end of the log, even if batches follow, and it continues with the next open segment as if nothing were
// missing. If a metadata file is short, it continues with an older term and vote. A voter that forgot what it acknowledged can
// elect a leader that never had it. So Inspect reads everything as dqlite does, changes nothing, and compares what dqlite would
// load with what must have been stored.
//
// # Use
//
// Before each start of a member, call Inspect. If the directory is damaged, a member of a cluster calls SetAside and joins again
// with a new ID. A lone member calls InspectLastCopy, and stops with Refusal if that agrees. Otherwise call Repair and start the
// member. Call UpdateMark after the start, every ten minutes, and after the stop.
//
// # What dqlite does, and what Inspect answers
//
// From libdqlite 1.18.6, src/raft/uv*.c, with AutoRecovery off. The tests compare both on damaged directories.
//
//	what is there                                       dqlite                            Inspect
//	a write at the end of the log did not finish        cuts it                           whole
//	an open segment of zeros or of no length            removes it                        whole
//	tmp files, snapshot without meta or data            removes them                      whole
//	first metadata file short or missing, no log        starts as new                     whole
//	an older snapshot or replaced segment damaged       does not read it                  whole
//	first write of a segment lacks its beginning        refuses                           repairable: removed
//	first write of a metadata file left zeros           refuses                           repairable: removed
//	open segment full but for 8 bytes                   refuses                           repairable: cut
//	truncation cut short: a segment and its beginning   refuses, or not                   repairable: the copy is removed
//	closed segment: any bit, any length, missing        refuses                           damaged
//	newest snapshot or its meta: any bit, any length    refuses, but for the frame's end  damaged
//	open segment shortened inside a batch               refuses                           damaged
//	open segment: bit flipped in a stored batch         CUTS the log there                damaged
//	open segment: stored batch bad, later ones follow   CUTS the log there                damaged
//	the same, and a later open segment follows          CUTS, SHIFTS the later entries    damaged
//	last closed segment missing, open ones follow       SHIFTS the later entries          damaged, by mark, terms or snapshot
//	closed segments end before the snapshot             refuses, or FORGETS what followed damaged
//	a metadata file short or missing                    FORGETS term and vote             damaged
//	a later write of a metadata file reads as zeros     refuses                           damaged
//	metadata: version, term or vote changed             may FORGET them                   damaged, unless term or vote only rose
//	file or directory unreadable                        refuses                           damaged
//	a name of 128 bytes or more                         aborts                            damaged
//	identity.json missing or changed                    (pkg/store/member refuses)        damaged
//
// dqlite does what is in capitals without an error. "Shifts" means that it gives entries a wrong index.
//
// # How to tell an unfinished write from a stored one
//
// dqlite writes one thing at a time, behind what is there, into a segment of zeros, and disks write whole sectors. So an
// unfinished write has a sector of zeros, no later write follows it, and its checksum is rarely off by exactly one bit; see
// InspectLastCopy. (A member that lags may write several commands at once. If such a write is unfinished in its first part, Inspect
// calls it damage. That costs a copy of the data, and only one member at a time can be in that state.)
//
// # What Inspect cannot see
//
//   - Sectors of the very last write that read as zeros: an unfinished write looks the same.
//   - Damage of more than one bit in the last write, if one of its sectors was all zeros. InspectLastCopy misses a single bit too.
//   - The loss of the whole open segment, or of its end exactly between two batches. The mark limits this to entries since the last
//     closed segment, at most the entries between two snapshots.
//
// A disk that drops what it reported as flushed loses the newest entries on any system. In a cluster the leader sends them
// again, unless a quorum lost the same ones.
package damage
