package usertext

import (
	"bytes"
	"testing"
	"time"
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
		"two files joined":     {"\ufeffa\r\n\ufeffb\r\n", "a\nb\n"},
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

func TestParseDuration(t *testing.T) {
	const day, refused = 24 * time.Hour, -time.Nanosecond
	for text, want := range map[string]time.Duration{
		"30d": 30 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "0d": 0, "0": 0, "90s": 90 * time.Second, "-1h": -time.Hour,
		"": refused, "d": refused, "30": refused, "30 d": refused, "30days": refused, "1h2d": refused, "1d-1h": refused, "-1d": refused,
		"1d1d": refused, "999999d": refused, "100000d2000000h": refused,
	} {
		got, err := ParseDuration(text)
		if err != nil {
			got = refused
		}
		if got != want {
			t.Errorf("ParseDuration(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
}
