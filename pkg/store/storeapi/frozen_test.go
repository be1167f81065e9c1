package storeapi

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenMessages(t *testing.T) {
	const sample = "members/1.0/messages.json"
	var got struct {
		Status  Status  `json:"status"`
		Join    Join    `json:"join"`
		Lead    Lead    `json:"lead"`
		Problem Problem `json:"problem"`
	}
	frozen.Decode(t, sample, &got)
	if got.Status.Leader != 0x2dc171858c3155be || got.Join.Replaces != got.Status.ID || got.Lead.To != got.Join.ID {
		t.Errorf("the messages = %+v; want those of a member that replaces the leader", got)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenUsage(t *testing.T) {
	const sample = "members/1.1/status.json"
	var got Status
	frozen.Decode(t, sample, &got)
	if u := got.Usage; u == nil || !u.AtQuota || u.Quota != 32<<20 || u.Largest.Resource != "configmaps" {
		t.Errorf("the usage = %+v; want 32 MiB that ConfigMaps have filled", u)
	}
	frozen.Same(t, sample, got)
}
