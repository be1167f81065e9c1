package damage

import (
	"encoding/binary"
	"fmt"
)

// segment describes a segment's file and what dqlite would load of it.
type segment struct {
	name string
	// first and last are the indexes in a closed segment's name.
	first, last uint64
	// counter is the number in an open segment's name.
	counter uint64
	// entries, runs, firstType and decreasing describe the valid batches.
	entries    uint64
	runs       []run
	firstType  byte
	decreasing bool
	// size is that of the file; end the offset behind the last valid batch.
	size, end int
	// zero: the open segment was prepared and not yet written. dqlite removes it.
	zero bool
	// torn: something other than zeros follows the valid batches of the open segment.
	torn bool
	// finding is what is wrong with the segment, nil if nothing is. It counts only if dqlite loads the segment.
	finding *Finding
}

// written reports whether the segment holds anything.
func (s *segment) written() bool { return !s.zero }

func (s *segment) add(b batch) {
	if s.entries == 0 {
		s.firstType = b.firstType
	}
	s.decreasing = s.decreasing || b.decreasing || b.runs[0].term < s.lastTerm()
	s.entries += uint64(b.entries)
	s.end = b.end
	for _, r := range b.runs {
		if n := len(s.runs); n > 0 && s.runs[n-1].term == r.term {
			s.runs[n-1].entries += r.entries
		} else {
			s.runs = append(s.runs, r)
		}
	}
}

func (s *segment) lastTerm() uint64 {
	if len(s.runs) == 0 {
		return 0
	}
	return s.runs[len(s.runs)-1].term
}

// batches reads valid batches up to the end of buf or the first fault.
func (s *segment) batches(buf []byte) *fault {
	for {
		b, f := readBatch(buf, s.end)
		if f != nil {
			return f
		}
		s.add(b)
		if s.end == len(buf) {
			return nil
		}
	}
}

// readClosed reads the content of a closed segment as uvSegmentLoadClosed does, which refuses one that is not whole.
func (s *segment) readClosed(buf []byte) *Finding {
	s.size, s.end = len(buf), formatSize
	if len(buf) < formatSize {
		return damaged(s.name, "a closed segment of %d bytes; its entries %d to %d are lost", len(buf), s.first, s.last)
	}
	if format := binary.LittleEndian.Uint64(buf); format != diskFormat {
		return damaged(s.name, "the format is %d instead of %d", format, diskFormat)
	}
	if f := s.batches(buf); f != nil {
		return damaged(s.name, "at byte %d, behind entry %d: %s; entries up to %d are lost", f.offset, s.first+s.entries-1, f.text, s.last)
	}
	if want := s.last - s.first + 1; s.entries != want {
		return damaged(s.name, "%d entries instead of %d", s.entries, want)
	}
	return nil
}

// readOpen reads the content of an open segment as uvSegmentLoadOpen does. Then it checks what dqlite does not: whether
// something that dqlite would drop as an unfinished write had been stored before. For lastCopy, see InspectLastCopy.
func (s *segment) readOpen(buf []byte, lastCopy bool) *Finding {
	s.size, s.end = len(buf), formatSize
	if len(buf) == 0 {
		s.zero = true
		return nil
	}
	if len(buf) < formatSize {
		return damaged(s.name, "an open segment of %d bytes", len(buf))
	}
	switch format := binary.LittleEndian.Uint64(buf); {
	case format == 0 && zeros(buf):
		s.zero = true
		return nil
	case format == 0 && zeros(buf[:min(sector, len(buf))]) && unfinished(buf, formatSize, findBatches(buf, formatSize)):
		s.zero = true
		return &Finding{State: Repairable, File: s.name, Text: "the first write of the segment did not finish and holds nothing that was acknowledged; dqlite does not start with it"}
	case format != diskFormat:
		return damaged(s.name, "the format is %d instead of %d", format, diskFormat)
	}
	f := s.batches(buf)
	if f == nil {
		return nil // Cut to size already, before it was given its name.
	}
	tail := zeros(buf[f.offset:])
	switch {
	case tail && f.cut:
		s.zero = s.entries == 0 // dqlite removes it then.
		return nil
	case tail && s.size >= segmentSize && s.entries > 0:
		return &Finding{State: Repairable, File: s.name, size: int64(f.offset), Text: "the segment is full but for fewer bytes than dqlite can read; dqlite does not start with them"}
	case !f.cut:
		return damaged(s.name, "at byte %d: %s", f.offset, f.text)
	}
	s.torn = true
	if why := s.stored(buf, f, lastCopy); why != "" {
		return damaged(s.name, "at byte %d: %s, and %s: dqlite would take it for the end of the log and forget stored entries", f.offset, f.text, why)
	}
	return nil
}

// stored says why the batch that dqlite would take for the end of the log had been stored before. It returns "" for a write
// that did not finish, which dqlite may drop.
func (s *segment) stored(buf []byte, f *fault, lastCopy bool) string {
	if !lastCopy && f.flipped(buf) {
		return "one flipped bit explains it"
	}
	until := f.headerEnd
	if f.end != 0 {
		until = f.end
	}
	if !unwritten(buf, f.offset, until) {
		return "no part of it was left unwritten"
	}
	// What is behind the header is found too when the data are bad.
	behind := findBatches(buf, max(f.offset+8, f.end))
	if !unfinished(buf, f.offset, behind) {
		return fmt.Sprintf("later entries follow at byte %d", behind[len(behind)-1].offset)
	}
	return ""
}

// unwritten reports whether a sector of buf between the offsets from and to has only zeros. A segment is zeros before it is
// written, writes append, and a disk writes whole sectors. So where an unfinished write lacks a sector, there are zeros.
func unwritten(buf []byte, from, to int) bool {
	to = min(to, len(buf))
	for at := from; at < to; {
		next := min(at/sector*sector+sector, len(buf))
		if zeros(buf[at:next]) {
			return true
		}
		at = next
	}
	return false
}

// unfinished reports whether the batches behind an unreadable one at offset off can belong to the same write. dqlite writes one
// thing at a time. If they came later, the unreadable one had been stored, and perhaps acknowledged.
//
// A write may contain several batches, but a leader has only one command on its way, and the others are barriers. So more than one
// command means several writes. (A follower that lags may have several commands in one write. unfinished is then wrong on the safe
// side.)
func unfinished(buf []byte, off int, behind []batch) bool {
	commands := 0
	if len(behind) > 0 && behind[0].offset-off > barrierBatch {
		commands++ // The unreadable one may be a command.
	}
	for _, b := range behind {
		commands += b.commands
	}
	return len(behind) == 0 || commands <= 1
}

func zeros(b []byte) bool {
	for len(b) >= 8 {
		if binary.LittleEndian.Uint64(b) != 0 {
			return false
		}
		b = b[8:]
	}
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}
