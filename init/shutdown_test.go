package main

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
)

func TestStopVerb(t *testing.T) {
	const refused = ""
	for line, want := range map[string]initctl.Verb{
		"reboot":                       initctl.VerbReboot,
		"halt":                         initctl.VerbPowerOff,
		"poweroff":                     initctl.VerbPowerOff,
		"shutdown now":                 initctl.VerbPowerOff,
		"shutdown -h -P +0 hypervisor": initctl.VerbPowerOff,
		"shutdown -h -H +0 hypervisor": initctl.VerbPowerOff,
		"shutdown -h -r +0 hypervisor": initctl.VerbReboot,
		"shutdown now -r":              initctl.VerbReboot,
		"shutdown":                     refused,
		"shutdown -r":                  refused,
		"shutdown -c":                  refused,
		"shutdown --help":              refused,
		"shutdown now -k":              refused,
		"shutdown -h +5 leave now":     refused,
	} {
		words := strings.Fields(line)
		if got, err := stopVerb(words[0], words[1:]); got != want || (err != nil) != (want == refused) {
			t.Errorf("stopVerb(%s) = %q, %v; want %q", line, got, err, want)
		}
	}
}
