package versioned

import (
	"errors"
	"testing"
)

func TestUnmarshal(t *testing.T) {
	for _, tt := range []struct {
		text, name   string
		later, fails bool
	}{
		{text: `{"name":"a"}`, name: "a"},
		{text: `{"name":"a","added":[1]}`, name: "a"},
		{text: `{"name":"a","format":2}`, name: "a"},
		{text: `{"name":"a","format":3}`, later: true, fails: true},
		{text: `{"name":{"of":"another type"},"format":3}`, later: true, fails: true},
		{text: `{"name":"a","format":"3"}`, fails: true},
		{text: `{"name":"a"} {}`, fails: true},
		{text: ``, fails: true},
	} {
		var got struct{ Name string }
		err := Unmarshal([]byte(tt.text), 2, &got)
		if got.Name != tt.name || (err != nil) != tt.fails || errors.Is(err, ErrLater) != tt.later {
			t.Errorf("Unmarshal(%s) = %+v, %v; want %+v", tt.text, got, err, tt)
		}
	}
}
