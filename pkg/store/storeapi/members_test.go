package storeapi

import (
	"fmt"
	"strings"
	"testing"
)

func TestFindAndCheckRemove(t *testing.T) {
	s := Status{Members: []Member{
		{ID: 1, Name: "leads", Leader: true, Online: true}, {ID: 2, Name: "runs", Online: true}, {ID: 3, Name: "dead"},
		{ID: 4, Name: "twin"}, {ID: 5, Name: "twin", Online: true},
	}}
	for _, tt := range []struct {
		text       string
		evenOnline bool
		want       string
	}{
		{"dead", false, "<nil>"},
		{"runs", false, "runs is online"},
		{"runs", true, "<nil>"},
		{"leads", true, "leads leads"},
		{"twin", true, `2 members are named "twin"`},
		{ID(4).String(), false, "<nil>"},
		{ID(5).String(), false, "twin is online"},
		{"nobody", true, `no member "nobody"`},
	} {
		m, err := s.Find(tt.text)
		if err == nil {
			err = m.CheckRemove(tt.evenOnline)
		}
		if !strings.HasPrefix(fmt.Sprint(err), tt.want) {
			t.Errorf("remove %s, even online %v: %v; want %s", tt.text, tt.evenOnline, err, tt.want)
		}
	}
}
