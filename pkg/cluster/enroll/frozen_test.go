package enroll

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRequest(t *testing.T) {
	const sample = "enroll/1.0/request.json"
	var got Request
	frozen.Decode(t, sample, &got)
	err := got.Check()
	if err != nil || Code(got.Key()) != "TVP6-H66Y-GZET" {
		t.Errorf("the request = %+v, %v; want one with the code TVP6-H66Y-GZET", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenAnswer(t *testing.T) {
	const sample = "enroll/1.0/answer.json"
	var got Answer
	frozen.Decode(t, sample, &got)
	if got.Document != "hostname: till\n" || got.Disk != "/dev/sda" {
		t.Errorf("the answer = %+v; want the config file of till, and /dev/sda", got)
	}
	frozen.Same(t, sample, got)
}
