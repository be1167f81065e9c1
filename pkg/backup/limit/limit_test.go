package limit

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestRate(t *testing.T) {
	data := bytes.Repeat([]byte("0123456789"), 100_000)
	for rate, want := range map[int64]time.Duration{0: 0, 1000: 1000 * time.Second, 100_000: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var got bytes.Buffer
			begin := time.Now()
			n, err := Rate(t.Context(), &got, rate).Write(data)
			if took := time.Since(begin).Round(time.Second); err != nil || n != len(data) || !bytes.Equal(got.Bytes(), data) || took != want {
				t.Errorf("at %d bytes a second: %d bytes in %v, %v; want all in %v", rate, n, took, err, want)
			}
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if n, err := Rate(ctx, new(bytes.Buffer), 1000).Write(data); n != 0 || err == nil {
		t.Errorf("after the end of its context: %d bytes, %v", n, err)
	}
}
