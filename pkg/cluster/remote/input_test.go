package remote

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestInputIsBounded(t *testing.T) {
	const size = 2 * maxKeyFile
	for level, want := range map[Level]int64{View: 0, Operate: maxKeyFile, Admin: size} {
		r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(strings.Repeat("x", size)))
		if n, err := io.Copy(io.Discard, Caller{Level: level}.Input(r)); n != want || (err != nil) != (level == Operate) {
			t.Errorf("the input of %s has %d bytes, %v; want %d", level, n, err, want)
		}
	}
}
