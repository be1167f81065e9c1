package fleet

import "testing"

func TestParseSelector(t *testing.T) {
	for text, want := range map[string]string{
		"region=north": "region=north", " a == b , example.com/c!=d ": "a=b,example.com/c!=d", "a,!b": "a,!b", "a=": "a=",
		"": "", "a=b,": "", "a in (b)": "", "=b": "", "!a=b": "", "a=b=c": "", "10%": "",
	} {
		if s, err := ParseSelector(text); s.String() != want || (err != nil) != (want == "") {
			t.Errorf("ParseSelector(%q) = %q, %v; want %q", text, s, err, want)
		}
	}
}

func FuzzParseSelector(f *testing.F) {
	f.Add("a=b, c!=d,e,!f")
	f.Fuzz(func(t *testing.T, text string) {
		if s, err := ParseSelector(text); err == nil {
			if again, err := ParseSelector(s.String()); again.String() != s.String() {
				t.Errorf("%q prints as %q, which reads as %q, %v", text, s, again, err)
			}
		}
	})
}
