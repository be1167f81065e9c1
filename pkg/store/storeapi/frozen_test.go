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
