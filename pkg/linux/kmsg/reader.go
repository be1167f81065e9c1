package kmsg

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// recordMax is the size of the longest record as the device returns it, in bytes.
const recordMax = 8 << 10

// Reader reads the kernel log from its oldest record on. It takes no record away from other readers.
type Reader struct{ fd int }

// OpenReader opens the kernel log at path, which is Path on a machine.
func OpenReader(path string) (*Reader, error) {
	// Not an os.File: that waits for the next record instead of telling that there is none.
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open kernel log: %w", err)
	}
	return &Reader{fd}, nil
}

// Close closes the log.
func (r *Reader) Close() error { return unix.Close(r.fd) }

// Next returns the records that it has not returned yet, as dmesg(1) prints them. It does not wait for more.
func (r *Reader) Next() ([]byte, error) {
	var text bytes.Buffer
	record := make([]byte, recordMax)
	for {
		n, err := unix.Read(r.fd, record)
		switch {
		case errors.Is(err, unix.EINTR), errors.Is(err, unix.EPIPE): // EPIPE: the kernel has overwritten the next record
			continue
		case errors.Is(err, unix.EAGAIN), n == 0:
			return text.Bytes(), nil
		case err != nil:
			return text.Bytes(), fmt.Errorf("read kernel log: %w", err)
		}
		for line := range strings.Lines(string(record[:n])) {
			text.WriteString(format(line))
		}
	}
}

// format turns "LEVEL,NUMBER,MICROSECONDS,FLAGS;TEXT" into "[SECONDS] TEXT". It returns "" for the indented lines after a
// record, which name a device for programs.
func format(line string) string {
	header, text, found := strings.Cut(line, ";")
	fields := strings.Split(header, ",")
	if !found || len(fields) < 3 || strings.HasPrefix(line, " ") {
		return ""
	}
	micros, _ := strconv.ParseUint(fields[2], 10, 64) // 0 if it is no number
	return fmt.Sprintf("[%5d.%06d] %s\n", micros/1e6, micros%1e6, unescape(strings.TrimSuffix(text, "\n")))
}

// unescape undoes the kernel's \xNN for backslashes and for bytes beyond ASCII. Control characters stay escaped.
func unescape(text string) string {
	parts := strings.Split(text, `\x`)
	for i := 1; i < len(parts); i++ {
		code, err := strconv.ParseUint(parts[i][:min(2, len(parts[i]))], 16, 8)
		if err == nil && (code == '\\' || code >= 0x80) {
			parts[i] = string([]byte{byte(code)}) + parts[i][2:]
		} else {
			parts[i] = `\x` + parts[i]
		}
	}
	return strings.Join(parts, "")
}
