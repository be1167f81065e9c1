package tunnel

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRequest(t *testing.T) {
	sample := frozen.Read(t, "tunnel/1.0/request.http")
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(sample)))
	if err != nil {
		t.Fatal(err)
	}
	answer := httptest.NewRecorder()
	if _, ok := admit(answer, r, func(*http.Request) (string, bool) { return "till", true }); !ok || r.URL.Path != Path {
		t.Errorf("the request for %s is not admitted: %s", r.URL.Path, answer.Body)
	}
	claims, err := parseAddresses(r.Header.Get(addressesHeader))
	if got := fmt.Sprint(claims); err != nil || got != "[192.0.2.7 2001:db8::7]" {
		t.Errorf("the request has the addresses %s, %v; want 192.0.2.7 and 2001:db8::7", got, err)
	}
}
