package remote

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Kind says what a frame holds. A reader skips kinds that it does not know.
type Kind byte

// The kinds of frames. An answer ends with Exit or Lost.
const (
	Stdout    Kind = 'o'
	Stderr    Kind = 'e'
	Heartbeat Kind = 'h' // no data
	Exit      Kind = 'x' // one byte: the exit code
	Lost      Kind = 'l' // text: why the API server does not know how the command ends
)

// Frame is one part of an answer.
type Frame struct {
	Kind Kind
	Data []byte // at most 65535 bytes
}

// ReadFrame reads the next frame. It returns io.EOF or io.ErrUnexpectedEOF if the stream ends.
func ReadFrame(r io.Reader) (Frame, error) {
	var head [3]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return Frame{}, err
	}
	f := Frame{Kind: Kind(head[0]), Data: make([]byte, binary.BigEndian.Uint16(head[1:]))}
	if f.Kind == Exit && len(f.Data) != 1 {
		return Frame{}, fmt.Errorf("an exit code has 1 byte, not %d", len(f.Data))
	}
	_, err := io.ReadFull(r, f.Data)
	return f, err
}

// Writer sends frames, each at once. Its methods may be called at any time until the handler returns.
type Writer struct {
	mu sync.Mutex
	w  http.ResponseWriter
}

// NewWriter begins an answer of frames.
func NewWriter(w http.ResponseWriter) *Writer {
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	return &Writer{w: w}
}

// Send sends data in as many frames as it needs, and at least in one.
func (w *Writer) Send(kind Kind, data []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for more := true; more; more = len(data) > 0 {
		n := min(len(data), math.MaxUint16)
		head := binary.BigEndian.AppendUint16([]byte{byte(kind)}, uint16(n))
		if _, err := w.w.Write(slices.Concat(head, data[:n])); err != nil {
			return err
		}
		data = data[n:]
	}
	return http.NewResponseController(w.w).Flush()
}

// Watched is a reader that calls Silent when one Read takes longer than Limit. The time between two reads does not count: a
// pager may hold up the output for hours.
type Watched struct {
	io.Reader
	Limit  time.Duration
	Silent func()
}

func (w Watched) Read(p []byte) (int, error) {
	defer time.AfterFunc(w.Limit, w.Silent).Stop()
	return w.Reader.Read(p)
}
