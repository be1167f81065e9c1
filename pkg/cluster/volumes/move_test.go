package volumes

import "testing"

func TestMove(t *testing.T) {
	l := List{Volumes: []Volume{{Namespace: "shop", Claim: "sales", Node: "till"}, {Namespace: "shop", Claim: "lost", Node: "old", NodeGone: true}}}
	for _, tt := range []struct {
		claim, to, left string
		stranded, there bool
	}{
		{"shop/sales", "hub", "till", false, false},
		{"shop/sales", "till", "", false, true},
		{"shop/lost", "hub", "", true, false},
		{"other/sales", "till", "", false, false},
	} {
		left, ok := l.LeftBehind(tt.claim, tt.to)
		if left != tt.left || ok != (left != "") || l.IsStranded(tt.claim) != tt.stranded || l.IsOn(tt.claim, tt.to) != tt.there {
			t.Errorf("%s to %s: leaves %q, stranded %v, there %v; want %+v", tt.claim, tt.to, left, l.IsStranded(tt.claim), l.IsOn(tt.claim, tt.to), tt)
		}
	}
}
