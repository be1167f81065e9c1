package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

var (
	hubsToken  = "K10" + strings.Repeat("5f", 32) + "::q7w2ke:" + strings.Repeat("hunter2x", 4)
	fleetLines = "fleet: {url: 'https://hub.example.com', token: '" + hubsToken + "'}"
)

func TestFleetKeys(t *testing.T) {
	const joins = "server_url: 'https://a:6443', token: a, "
	for _, tt := range []struct{ keys, want string }{
		{fleetLines + ", hub: {port: 443}", ""},
		{joins + fleetLines, ""},
		{joins + "role: witness, " + fleetLines, ""},
		{joins + "hub: {port: 443}", "only a server can be a hub"},
		{"hub: {port: 6443}", "a port that Cairn does not use"},
		{"hub: {port: 65536}", "must be 1 to 65535"},
		{"fleet: {url: 'https://hub'}", "needs cairn.fleet.token"},
		{"fleet: {allow: view}", "needs cairn.fleet.url"},
		{"fleet: {signers: [ssh-ed25519 AAAA]}", "must be one public SSH key"},
		{"fleet: {signers: ['github:nora']}", "must be one public SSH key"},
		{"fleet: {signers: ['restrict ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIErxru/WuVbx6B97wBqyJUVytlRHXXxGQ8GCMYvgg5wR']}", "without options"},
		{"fleet: {allow: all}", "must be view, operate or admin"},
		{"fleet: {url: 'http://hub'}", "must be https://HOST"},
		{"fleet: {url: 'https://hub/shops'}", "must be https://HOST"},
		{"fleet: {token: hunter2hunter2hunter2}", "a whole token"},
		{"fleet: {token: '" + hubsToken[:len(hubsToken)-1] + "'}", "a whole token"},
	} {
		got := ""
		if _, _, err := Merge([]Source{{Name: "a", Data: []byte("cairn: {" + tt.keys + "}")}}); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" || strings.Contains(got, "hunter2") {
			t.Errorf("Merge(%s) = %q; want %q, and no secret", tt.keys, got, tt.want)
		}
	}
}

func TestNewMachinesGetTheFleet(t *testing.T) {
	c, err := Parse("a", []byte("cairn: {hub: {port: 443}, "+fleetLines+"}"))
	if err != nil {
		t.Fatal(err)
	}
	for _, role := range []string{RoleServer, RoleAgent, RoleWitness} {
		if next := c.PassedOn(role).Cairn; !reflect.DeepEqual(next.Fleet, c.Cairn.Fleet) || next.Hub.Port != 0 {
			t.Errorf("a new %s gets %+v and %+v; want the fleet, and no second hub", role, next.Fleet, next.Hub)
		}
	}
	if next, withheld := c.PassedOnToAnybody(); !next.Cairn.Fleet.IsZero() || !slices.Contains(withheld, "cairn.fleet") {
		t.Errorf("any device gets %+v, and is told that %q is withheld", next.Cairn.Fleet, withheld)
	}
}
