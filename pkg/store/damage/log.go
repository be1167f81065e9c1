package damage

import (
	"cmp"
	"fmt"
	"slices"
)

// log finds out what dqlite would load, as uvLoadSnapshotAndEntries does, and whether that is all that was stored.
func (in *inspection) log() {
	if in.newest != nil {
		in.checkSnapshot(*in.newest)
	}
	in.readSegments()
	in.unfinishedTruncation()
	written := slices.IndexFunc(in.open, (*segment).written)
	in.report.Empty = in.newest == nil && len(in.closed) == 0 && written < 0
	var loaded []*segment
	start := uint64(1)
	if in.newest != nil {
		in.report.LastIndex, in.report.LastTerm = in.newest.index, in.newest.term
		loaded, start = in.afterSnapshot(*in.newest)
	} else {
		loaded = in.fromStart(written)
	}
	for _, s := range in.open {
		in.add(s.finding)
	}
	in.openInOrder()
	in.count(loaded, start)
}

// readSegments reads all segments into what they hold.
func (in *inspection) readSegments() {
	slices.SortFunc(in.closed, func(a, b *segment) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last))
	})
	slices.SortFunc(in.open, func(a, b *segment) int { return cmp.Compare(a.counter, b.counter) })
	for i, s := range slices.Concat(in.closed, in.open) {
		buf, err := in.read(s.name, maxFile)
		switch {
		case err != nil:
			s.finding = damaged(s.name, "%v", err)
		case i < len(in.closed):
			s.finding = s.readClosed(buf)
		default:
			s.finding = s.readOpen(buf, in.lastCopy)
		}
	}
}

// unfinishedTruncation finds the closed segments that a follower leaves when a power cut meets it while it drops entries of an
// old leader: it writes the shortened segment first and then removes the long one. The long one alone is the state before.
func (in *inspection) unfinishedTruncation() {
	var kept []*segment
	for i, s := range in.closed {
		if i+1 < len(in.closed) {
			if long := in.closed[i+1]; long.first == s.first && long.finding == nil {
				in.add(&Finding{State: Repairable, File: s.name, Text: "a copy of the start of " + long.name + ", left by a truncation that did not finish"})
				continue
			}
		}
		if n := len(kept); n > 0 && s.first <= kept[n-1].last {
			in.damaged(s.name, "its entries are also in %s", kept[n-1].name)
		}
		kept = append(kept, s)
	}
	in.closed = kept
}

// afterSnapshot returns the segments that dqlite loads beside the snapshot, and the index of their first entry. It does not
// read closed segments that the snapshot has replaced.
func (in *inspection) afterSnapshot(snap snapshot) ([]*segment, uint64) {
	if len(in.closed) == 0 {
		return in.open, snap.index + 1
	}
	i := len(in.closed) - 1
	if last := in.closed[i]; last.last < snap.index {
		// Before a member takes a snapshot it closes the segments that hold its entries, and a member that is sent a snapshot
		// then removes them.
		in.damaged(last.name, "no closed segment follows it, though the snapshot is at entry %d: entries behind it are lost, or the power failed while a snapshot was being received", snap.index)
		return nil, snap.index + 1
	}
	for i > 0 && in.closed[i-1].last+1 == in.closed[i].first {
		i--
	}
	in.needed(in.closed[i:], snap.index+1)
	return slices.Concat(in.closed[i:], in.open), in.closed[i].first
}

// fromStart returns the segments that dqlite loads without a snapshot, which are all. written is the index of the first open
// one that holds anything, or -1.
func (in *inspection) fromStart(written int) []*segment {
	in.needed(in.closed, 1)
	// The first entry of a log is the cluster's configuration.
	beginsOpen := len(in.closed) == 0 && written >= 0 && in.open[written].entries > 0
	if beginsOpen && in.open[written].firstType != entryChange {
		in.damaged(in.open[written].name, "entries from 1 on are missing before it")
	}
	return slices.Concat(in.closed, in.open)
}

// needed adds the findings of closed segments that dqlite loads. Their entries must begin at next at the latest, and leave
// none out.
func (in *inspection) needed(segments []*segment, next uint64) {
	for _, s := range segments {
		in.add(s.finding)
		if s.first > next {
			in.damaged(s.name, "entries %d to %d are missing before it", next, s.first-1)
		}
		next = s.last + 1
	}
}

// openInOrder checks what dqlite does not: it loads open segments one after the other and gives the entries the next index,
// whatever is missing between. dqlite numbers open segments in the order in which it writes them, and begins a write when the
// one before has finished. It may leave out a number whose segment it could not prepare on a full disk.
func (in *inspection) openInOrder() {
	var before *segment
	for i, s := range in.open {
		// Two are kept ready behind the one that is written. A file system without a common journal may lose the sizes of both
		// until they are written to, though not their names.
		ready := i+2 >= len(in.open) && !in.open[len(in.open)-1].written()
		cutOff := s.zero && s.size < segmentSize
		wasInUse := i+1 < len(in.open) && !ready
		if cutOff && wasInUse && s.finding == nil {
			in.damaged(s.name, "the segment is cut off, though %s was prepared after it: what it held is lost", in.open[i+1].name)
			continue
		}
		if !s.written() {
			continue
		}
		if i > 0 && before == nil {
			before = in.open[i-1]
		}
		problem := ""
		switch {
		case before == nil:
		case before.torn:
			problem = "has no valid end"
		case !before.written():
			problem = "is empty"
		}
		if problem != "" {
			in.damaged(before.name, "the segment %s, though %s was written after it: dqlite would forget stored entries and give others the wrong index", problem, s.name)
		}
		before = s
	}
}

// count numbers the entries that dqlite would load from index start on, and compares their terms.
func (in *inspection) count(loaded []*segment, start uint64) {
	snap := in.newest
	var highest, termThere uint64
	next := start
	wrong := func(s *segment, text string) {
		in.damaged(s.name, "%s: a part of the log is missing or in the wrong place", text)
	}
	for _, s := range loaded {
		for _, r := range s.runs {
			if snap != nil && next <= snap.index && snap.index < next+r.entries {
				termThere = r.term
				if r.term != snap.term {
					wrong(s, fmt.Sprintf("entry %d is of term %d, but of term %d in the snapshot", snap.index, r.term, snap.term))
				}
			}
			next += r.entries
		}
		// A recovery by hand appends a configuration of term 1.
		oneEntry := s.first != 0 && s.first == s.last
		recovery := oneEntry && s.firstType == entryChange && s.lastTerm() == 1
		beginsLower := len(s.runs) > 0 && s.runs[0].term < highest
		if s.decreasing || beginsLower && !recovery {
			wrong(s, "the terms of its entries decrease")
		}
		highest = max(highest, s.lastTerm())
		if len(s.runs) > 0 && next > in.report.LastIndex {
			in.report.LastIndex, in.report.LastTerm = next-1, s.lastTerm()
		}
	}
	if snap != nil {
		highest = max(highest, snap.term)
		endsEarly := termThere == 0 && len(loaded) > 0 && start <= snap.index
		if endsEarly && !in.report.Damaged() {
			in.damaged(loaded[len(loaded)-1].name, "the log ends at entry %d, before the snapshot at %d", next-1, snap.index)
		}
	}
	if highest > in.report.Term && !in.report.Damaged() {
		in.damaged(metadataNames[1-in.version%2], "the term is %d, but entries are of term %d: it has gone back", in.report.Term, highest)
	}
}
