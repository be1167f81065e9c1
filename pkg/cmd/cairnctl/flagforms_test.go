package main

import (
	"strings"
	"testing"
)

func TestFormsOfFlags(t *testing.T) {
	for _, c := range []struct{ command, flag, typed, want string }{
		{"kubeconfig", "ttl", "30d", "720h0m0s"},
		{"token create", "ttl", "1d12h", "36h0m0s"},
		{"token create", "node", "Till-07", "till-07"},
		{"token create", "role", "Server", "server"},
		{"machines approve", "ttl", "2d", "48h0m0s"},
		{"machines approve", "hostname", "Till-07", "till-07"},
		{"machines approve", "replace", "Till-07", "till-07"},
		{"machines approve", "serial", "PF3X1", "PF3X1"},
		{"config apply", "try", "5m", "5m0s"},
	} {
		cmd, _, err := newRoot(paths{}).Find(strings.Fields(c.command))
		if err == nil {
			err = cmd.ParseFlags([]string{"--" + c.flag, c.typed})
		}
		if err != nil {
			t.Errorf("%s --%s %s: %v", c.command, c.flag, c.typed, err)
		} else if got := cmd.Flag(c.flag).Value.String(); got != c.want {
			t.Errorf("%s --%s %s is %s; want %s", c.command, c.flag, c.typed, got, c.want)
		}
	}
	if to, _, err := splitRemote([]string{"--node", "Till-07", "status"}); err != nil || to.node != "till-07" {
		t.Errorf("--node Till-07 is %+v, %v; want till-07", to, err)
	}
}
