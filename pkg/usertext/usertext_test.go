package usertext

import (
	"bytes"
	"testing"
	"unicode/utf8"
)

func TestDecode(t *testing.T) {
	for name, c := range map[string]struct{ data, want string }{
		"empty":                {"", ""},
		"UTF-8":                {"ä\nb", "ä\nb"},
		"byte order mark":      {"\xef\xbb\xbfä\n", "ä\n"},
		"only the mark":        {"\xef\xbb\xbf", ""},
		"UTF-16LE":             {"\xff\xfe\xe4\x00\r\x00\n\x00", "ä\n"},
		"UTF-16BE":             {"\xfe\xff\x00\xe4\x00\n", "ä\n"},
		"UTF-16 that is cut":   {"\xff\xfea\x00b", "a\ufffd"},
		"CRLF and CR":          {"a\r\nb\rc\r\r\n", "a\nb\nc\n\n"},
		"Windows-1252":         {"\xe4\n", "\xe4\n"},
		"mark, then not UTF-8": {"\xef\xbb\xbf\xe4", "\xe4"},
	} {
		if got := Decode([]byte(c.data)); string(got) != c.want {
			t.Errorf("%s: Decode(%q) = %q; want %q", name, c.data, got, c.want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("a\x00\x00\xd8\r\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		got := Decode(append([]byte("\xff\xfe"), data...))
		if !utf8.Valid(got) || bytes.ContainsRune(got, '\r') || len(got) == 0 && len(data) > 0 {
			t.Errorf("Decode(%q in UTF-16) = %q; want UTF-8 without CR", data, got)
		}
	})
}
