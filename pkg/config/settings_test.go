package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestDifference(t *testing.T) {
	parse := func(text string) *Config {
		c, err := Parse("f", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	from := parse(`
hostname: till-1
write_files: [{path: /etc/a, content: old}]
cairn:
  token: abcdefghijklmnop
  labels: {store: "1", floor: ""}
  health: {probes: [{name: till, http: {url: "http://u:p@127.0.0.1/"}}]}
`)
	to := parse(`
hostname: till-1
write_files: [{path: /etc/a, content: new}]
run_cmd: [secret thing]
cairn:
  labels: {store: "2", floor: ""}
  network: {interfaces: {eth0: {dhcp: true}}}
`)
	want := []string{
		"- write_files[0].content = (secret)",
		"- cairn.token = (secret)",
		"- cairn.labels.store = 1",
		"- cairn.health.probes[0].name = till",
		"- cairn.health.probes[0].http.url = (secret)",
		"+ write_files[0].content = (secret)",
		"+ run_cmd[0] = (secret)",
		"+ cairn.labels.store = 2",
		"+ cairn.network.interfaces.eth0.dhcp = true",
	}
	if diff := cmp.Diff(want, Difference(from, to)); diff != "" {
		t.Errorf("Difference() (-want +got):\n%s", diff)
	}
	if got := Difference(to, to); len(got) > 0 {
		t.Errorf("a configuration differs from itself by %q", got)
	}
	var all []string
	for _, s := range from.Settings() {
		all = append(all, s.String())
	}
	if text := strings.Join(all, "\n"); !strings.Contains(text, `cairn.labels.floor = ""`) || strings.Contains(text, "abcdef") || strings.Contains(text, "old") {
		t.Errorf("the settings are\n%s", text)
	}
}
