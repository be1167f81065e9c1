package damage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/store/member"
)

const (
	// maxName is the longest name that dqlite has room for. It aborts at longer ones.
	maxName = 127
	// maxFile bounds what is read into memory.
	maxFile = 1 << 30
	// identityFile and bootstrapFile are pkg/store/member's. The second one is there until a cluster is founded.
	identityFile  = "identity.json"
	bootstrapFile = ".bootstrapping"
)

// inspection is the state of one Inspect.
type inspection struct {
	dir     string
	report  Report
	version uint64 // of the newest metadata
	newest  *snapshot
	closed  []*segment
	open    []*segment
	hasData bool // there is a part of a log or of a snapshot
	buffer  []byte
	// lastCopy means that no other member can replace the data.
	lastCopy bool
}

// Inspect reads the directory of a member that does not run, as dqlite does when it starts, and changes nothing. A directory
// that does not exist counts as an empty one. The error wraps member.ErrRunning if a member runs on the directory.
//
// Inspect reads each file once, at 0.8 GB/s if the disk is as fast (measured on one core of a server). A store of 25 MB of
// data has about 50 MB of files.
func Inspect(dir string) (Report, error) { return inspectDir(dir, false) }

// InspectLastCopy is Inspect for data that no other member can replace. The two differ if the last write has a sector of zeros, and
// one flipped bit also explains its checksum. That happens by chance to one in 130,000 unfinished writes of 4 KiB. Inspect
// calls it damage, which costs a copy of the data. InspectLastCopy calls it unfinished, because the store would otherwise wait
// for a person. If a bit did flip, that one write is lost.
func InspectLastCopy(dir string) (Report, error) { return inspectDir(dir, true) }

func inspectDir(dir string, lastCopy bool) (Report, error) {
	in := &inspection{dir: dir, lastCopy: lastCopy, report: Report{Dir: dir}}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		in.report.Empty = true
		return in.report, nil
	}
	if err != nil {
		in.damaged(".", "%v", err)
		return in.report, nil
	}
	if err := in.regular(member.LockFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		in.damaged(member.LockFile, "%v", err)
	} else if unlock, err := member.Lock(dir); err != nil {
		return Report{}, fmt.Errorf("inspect: %w", err)
	} else {
		unlock()
	}
	for _, e := range entries {
		in.list(e.Name())
	}
	in.metadata()
	in.log()
	in.identity()
	in.compareMark()
	in.report.open = in.open
	return in.report, nil
}

func (in *inspection) add(f *Finding) {
	if f != nil {
		in.report.Findings = append(in.report.Findings, *f)
	}
}

func (in *inspection) damaged(file, format string, args ...any) {
	in.add(damaged(file, format, args...))
}

func damaged(file, format string, args ...any) *Finding {
	return &Finding{State: Damaged, File: file, Text: fmt.Sprintf(format, args...)}
}

// regular returns an error unless the file is a regular one. Opening a pipe would block.
func (in *inspection) regular(name string) error {
	info, err := os.Stat(filepath.Join(in.dir, name))
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("it is not a file but %v", info.Mode().Type())
	}
	return err
}

// read returns at most limit bytes of a file. They are valid until the next read: one buffer serves all files, to save
// memory on small machines.
func (in *inspection) read(name string, limit int64) ([]byte, error) {
	if err := in.regular(name); err != nil {
		return nil, err
	}
	f, err := os.Open(filepath.Join(in.dir, name))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size := int(min(info.Size(), limit))
	if cap(in.buffer) < size {
		in.buffer = make([]byte, size)
	}
	n, err := io.ReadFull(f, in.buffer[:size])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return in.buffer[:n], err
}

// list notes what a file is for dqlite, which removes or ignores all that is not mentioned here.
func (in *inspection) list(name string) {
	if len(name) > maxName {
		in.damaged(name, "dqlite aborts at names of more than %d bytes: move the file away", maxName)
		return
	}
	if first, last, ok := closedName(name); ok {
		in.closed, in.hasData = append(in.closed, &segment{name: name, first: first, last: last}), true
		return
	}
	if counter, ok := openName(name); ok {
		in.open, in.hasData = append(in.open, &segment{name: name, counter: counter}), true
		return
	}
	if s, meta, ok := snapshotName(name); ok {
		in.hasData = true
		if meta {
			in.listSnapshot(s)
		}
		return
	}
	if looksLikeSegment(name) {
		in.damaged(name, "dqlite would read it as a part of the log, but never wrote it under this name: move the file away")
	}
}

// listSnapshot keeps the snapshot that dqlite loads: the newest one that has both of its files.
func (in *inspection) listSnapshot(s snapshot) {
	info, err := os.Stat(filepath.Join(in.dir, s.name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		in.damaged(s.name, "%v", err)
	case info.Size() > 0 && (in.newest == nil || in.newest.before(s)):
		in.newest = &s
	}
}

// closedName parses `<16 digits>-<16 digits>`.
func closedName(name string) (first, last uint64, ok bool) {
	const digits = 16
	if len(name) != 2*digits+1 || name[digits] != '-' {
		return 0, 0, false
	}
	first, ok1 := number(name[:digits])
	last, ok2 := number(name[digits+1:])
	numbers := ok1 && ok2
	return first, last, numbers && first > 0 && first <= last
}

func openName(name string) (counter uint64, ok bool) {
	rest, ok := strings.CutPrefix(name, "open-")
	if !ok {
		return 0, false
	}
	counter, ok = number(rest)
	// sscanf of dqlite accepts leading zeros, with which two files could have one number.
	return counter, ok && rest == strconv.FormatUint(counter, 10)
}

func snapshotName(name string) (s snapshot, meta, ok bool) {
	base, meta := strings.CutSuffix(name, metaSuffix)
	rest, ok := strings.CutPrefix(base, "snapshot-")
	parts := strings.Split(rest, "-")
	if !ok || len(parts) != 3 {
		return snapshot{}, false, false
	}
	s.name = base
	for i, to := range []*uint64{&s.term, &s.index, &s.time} {
		if *to, ok = number(parts[i]); !ok {
			return snapshot{}, false, false
		}
	}
	return s, meta, true
}

func number(s string) (uint64, bool) {
	n, err := strconv.ParseUint(s, 10, 64)
	return n, err == nil && n < math.MaxInt64
}

// looksLikeSegment reports a name that dqlite's sscanf may accept.
func looksLikeSegment(name string) bool {
	name = strings.TrimLeft(name, " \t\n\v\f\r")
	if rest, ok := strings.CutPrefix(name, "open-"); ok {
		return rest != "" && strings.Trim(rest, "0123456789+- \t\n\v\f\r") == ""
	}
	return strings.Contains(name, "-") && strings.Trim(name, "0123456789+- \t\n\v\f\r") == ""
}

// identity checks identity.json, without which the member does not start, and what a founder must have.
func (in *inspection) identity() {
	err := in.regular(identityFile)
	if errors.Is(err, fs.ErrNotExist) {
		if !in.report.Empty || in.version != 0 {
			in.damaged(identityFile, "missing beside the data of a member")
		}
		return
	}
	var id member.Identity
	if err == nil {
		id, err = member.ReadIdentity(in.dir)
	}
	if err != nil {
		in.damaged(identityFile, "%v", err)
		return
	}
	// A member that joins may have a term and no log. So may one that founds a cluster, if a power cut comes between the two.
	// pkg/store/member then founds it again, as long as its file says that this was not finished.
	if !in.report.Empty || in.version == 0 || id.ID != member.BootstrapID {
		return
	}
	if _, err := os.Lstat(filepath.Join(in.dir, bootstrapFile)); err != nil {
		in.damaged(".", "the member has founded a cluster, and there is neither log nor snapshot")
	}
}
