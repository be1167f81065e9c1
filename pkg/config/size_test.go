package config

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

// numbered returns head, and then n lines with their numbers in the place of %d.
func numbered(head, line string, n int) string {
	var b strings.Builder
	b.WriteString(head)
	for i := range n {
		fmt.Fprintf(&b, line, i)
	}
	return b.String()
}

// growing are config files with n entries of one kind.
var growing = map[string]func(n int) string{
	"labels":      func(n int) string { return numbered("cairn:\n labels:\n", "  l%d: a\n", n) },
	"environment": func(n int) string { return numbered("cairn:\n environment:\n", "  V%d: a\n", n) },
	"registries":  func(n int) string { return numbered("cairn:\n registries:\n  configs:\n", "   r%d: {}\n", n) },
	"interfaces":  func(n int) string { return numbered("cairn:\n network:\n  interfaces:\n", "   e%d: {}\n", n) },
	"k3s_args":    func(n int) string { return numbered("cairn:\n k3s_args:\n", " - --tls-san=h%d\n", n) },
	"k3s values":  func(n int) string { return numbered("cairn:\n k3s_args:\n - --tls-san=a", ",h%d", n) },
	"k3s words":   func(n int) string { return numbered("cairn:\n k3s_args:\n - --node-name a", " h%d", n) },
	"connman": func(n int) string {
		return numbered("write_files:\n- path: /var/lib/connman/a.config\n  content: |\n   [service_a]\n   Type=ethernet\n   Timeservers=a", ",h%d", n)
	},
}

func TestLimits(t *testing.T) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	if _, err := z.Write(make([]byte, maxContent)); err != nil || z.Close() != nil {
		t.Fatal(err)
	}
	file := "- {path: /var/%d, encoding: gz+b64, content: " + base64.StdEncoding.EncodeToString(packed.Bytes()) + "}\n"
	half := strings.Repeat("a", MaxSize/2)
	for _, tt := range []struct {
		sources []string
		want    string // "": it is accepted
	}{
		{[]string{growing["labels"](5_000)}, ""},
		{[]string{growing["labels"](45_000)}, "cairn.labels: labels and taints must have at most 64 KiB"},
		{[]string{growing["environment"](20_000)}, ""},
		{[]string{growing["environment"](45_000)}, "merged, with a comment for each key"},
		{[]string{"run_cmd: [" + half + "]", "boot_cmd: [" + half + "]"}, "merged, with a comment for each key"},
		{[]string{"run_cmd: [" + strings.Repeat("a,", 60_000) + "]", "boot_cmd: [" + strings.Repeat("a,", 60_000) + "]"}, "more than 100000 values"},
		{[]string{growing["registries"](20_000)}, ""},
		{[]string{growing["interfaces"](maxInterfaces + 1)}, "at most 1000 entries"},
		{[]string{growing["k3s_args"](maxK3sArgs)}, ""},
		{[]string{growing["k3s_args"](maxK3sArgs + 1)}, "more than 1000 arguments"},
		{[]string{growing["k3s values"](maxK3sArgs)}, "more than 1000 values"},
		{[]string{growing["k3s words"](45_000)}, "cairn.k3s_args[0]"},
		{[]string{growing["connman"](45_000)}, "more than 64 KiB"},
		{[]string{numbered("write_files:\n", file, 4)}, ""},
		{[]string{numbered("write_files:\n", file, 20)}, "write_files[4].content: " + tooMuchContent},
	} {
		var all []Source
		for i, text := range tt.sources {
			all = append(all, Source{Name: fmt.Sprint("config", i, ".yaml"), Data: []byte(text)})
		}
		_, merged, err := Merge(all)
		if err == nil {
			_, err = Parse("merged", merged) // as each process does
		}
		if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("Merge(%.60q) = %.300v; want %q", tt.sources, err, tt.want)
		}
	}
}

func BenchmarkMerge(b *testing.B) {
	for name, text := range growing {
		for _, n := range []int{4_500, 45_000} {
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				b.ReportAllocs()
				all := []Source{{Name: "f", Data: []byte(text(n))}}
				for b.Loop() {
					_, _, _ = Merge(all) // a refusal must be quick, too
				}
			})
		}
	}
}
