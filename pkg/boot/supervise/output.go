package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/sys/unix"
)

const (
	tailLines = 5       // printed on the console when a service crashes
	maxLine   = 8 << 10 // longer lines are split, in bytes
)

// output keeps the output of a service: lines with timestamps in a file that rotates, and the last few lines in
// memory. If the file fails, it reports that once and continues: a full tmpfs must not block a service.
type output struct {
	path string
	max  int64
	logf func(format string, args ...any)

	mu   sync.Mutex // guards all below, and the tails of the streams
	file *os.File   // nil after Close or a failed rotation
	size int64
	shut bool // Close was called
	said bool
}

func openOutput(path string, max int64, logf func(string, ...any)) (*output, error) {
	o := &output{path: path, max: max, logf: logf}
	return o, o.open()
}

// OpenLog opens a log like that of a service for a program that is none, such as init itself. Its writes never fail: it
// reports the first failure to logf. Only one goroutine at a time may write to it.
func OpenLog(dir, name string, logf func(format string, args ...any)) (io.Writer, error) {
	o, err := openOutput(filepath.Join(dir, name+".log"), defaultLogSize, logf)
	if err != nil {
		return nil, err
	}
	return o.stream(), nil
}

func (o *output) open() error {
	f, err := os.OpenFile(o.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	st, err := f.Stat()
	if err != nil {
		f.Close()
		return fmt.Errorf("open log: %w", err)
	}
	o.file, o.size = f, st.Size()
	return nil
}

// Close closes the file; later lines only reach the tails.
func (o *output) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.shut = true
	if o.file == nil {
		return nil
	}
	err := o.file.Close()
	o.file = nil
	return err
}

// line takes one line without its end. mu is held.
func (o *output) line(b []byte) {
	if err := o.write(b); err != nil && !o.said {
		o.said = true
		o.logf("supervise: %v (said once)", err)
	}
}

// stamp is RFC 3339 in UTC with milliseconds.
const stamp = "2006-01-02T15:04:05.000Z"

func (o *output) write(b []byte) error {
	if o.shut {
		return nil
	}
	if o.file == nil { // after a failed rotation; the cause may be gone
		if err := o.open(); err != nil {
			return err
		}
	}
	rec := make([]byte, 0, len(stamp)+2+len(b))
	rec = time.Now().UTC().AppendFormat(rec, stamp)
	rec = append(rec, ' ')
	rec = append(rec, b...)
	rec = append(rec, '\n')
	if o.size > 0 && o.size+int64(len(rec)) > o.max {
		if err := o.rotate(); err != nil {
			return err
		}
	}
	n, err := o.file.Write(rec)
	o.size += int64(n)
	if err != nil {
		return fmt.Errorf("write log: %w", err)
	}
	return nil
}

// rotate renames the log to path.1, replaces an older one, and begins a new log.
func (o *output) rotate() error {
	err := o.file.Close()
	o.file = nil
	if err := errors.Join(err, os.Rename(o.path, o.path+".1")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("rotate log: %w", err)
	}
	return o.open()
}

// stream returns the writer for one run of the service. Each run has its own unfinished line, so that the next run
// does not continue that of a crash.
func (o *output) stream() *stream { return &stream{o: o} }

// stream splits the output of one run into lines. One goroutine writes to it.
type stream struct {
	o    *output
	part []byte
	tail []string // the last lines; guarded by o.mu
}

var _ io.WriteCloser = (*stream)(nil)

func (s *stream) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		i := bytes.IndexByte(b, '\n')
		if i < 0 {
			s.part = append(s.part, b...)
			b = nil
		} else {
			s.part = append(s.part, b[:i]...)
			b = b[i+1:]
		}
		for len(s.part) > maxLine {
			s.line(s.part[:maxLine])
			s.part = append(s.part[:0], s.part[maxLine:]...)
		}
		if i >= 0 {
			s.line(s.part)
			s.part = s.part[:0]
		}
	}
	return n, nil
}

// line takes one line without its end.
func (s *stream) line(b []byte) {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	if len(s.tail) == tailLines {
		s.tail = append(s.tail[:0], s.tail[1:]...)
	}
	s.tail = append(s.tail, string(b))
	s.o.line(b)
}

// last returns the run's last lines without timestamps. A nil stream has none.
func (s *stream) last() []string {
	if s == nil {
		return nil
	}
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	return append([]string{}, s.tail...)
}

// consoleWidth limits a line of output on the console, in bytes: a serial console needs a millisecond for ten.
const consoleWidth = 400

// consoleLine makes a line of output fit for the console: short, and without control characters.
func consoleLine(line string) string {
	if len(line) > consoleWidth {
		line = strings.ToValidUTF8(line[:consoleWidth], "") + "…"
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, line)
}

// Close writes the unfinished last line. The supervisor calls it when the pipe has ended.
func (s *stream) Close() error {
	if len(s.part) > 0 {
		s.line(s.part)
		s.part = nil
	}
	return nil
}
