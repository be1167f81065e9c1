package stage

import "testing"

func TestCheckQuorum(t *testing.T) {
	for _, tt := range []struct {
		name, members string
		choice        Choice
		refused       bool
	}{
		{"the only server", "a", Choice{}, false},
		{"three servers", "a b c", Choice{}, false},
		{"one of three is dead", "a b C", Choice{}, true},
		{"one of five is dead", "a b c d E", Choice{}, false},
		{"two of five are dead", "a b c D E", Choice{}, true},
		{"the quorum is lost already", "a B C", Choice{}, false},
		{"the store is replaced anyway", "a b C", Choice{Cluster: true}, false},
	} {
		err := Restore{Store: newOldStore(tt.members, 1).ask}.checkQuorum(t.Context(), tt.choice)
		if (err != nil) != tt.refused {
			t.Errorf("%s: checkQuorum = %v; want a refusal: %v", tt.name, err, tt.refused)
		}
	}
	if err := (Restore{Store: (*oldStore)(nil).ask}).checkQuorum(t.Context(), Choice{}); err != nil {
		t.Errorf("on an agent: %v", err)
	}
}
