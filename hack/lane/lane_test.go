package lane

import (
	"errors"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestSchedule(t *testing.T) {
	all := []command{
		{lane: "unit", name: "compile", background: true}, {lane: "unit", name: "lint", background: true},
		{lane: "unit", name: "unit"}, {lane: "unit", name: "race"},
		{lane: "native", name: "native"}, {lane: "vm", name: "vm"}, {lane: "arm64", name: "arm64"},
	}
	for _, tc := range []struct {
		name       string
		long       bool
		native, vm int            // minutes; compile takes 40, the others one
		want       map[string]int // minute of each start
	}{
		{"without KVM", false, 20, 30, map[string]int{"compile": 0, "lint": 40, "unit": 0, "race": 1, "native": 2, "vm": 2, "arm64": 22}},
		{"with KVM", false, 20, 5, map[string]int{"compile": 0, "lint": 40, "unit": 0, "race": 1, "native": 2, "vm": 2, "arm64": 7}},
		{"long", true, 20, 30, map[string]int{"compile": 0, "lint": 40, "unit": 0, "race": 1, "native": 2, "vm": 22, "arm64": 52}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				begin, started := time.Now(), map[string]int{}
				err := schedule(all, tc.long, func(c command) error {
					mu.Lock()
					started[c.name] = int(time.Since(begin).Minutes())
					mu.Unlock()
					minutes := map[string]int{"compile": 40, "native": tc.native, "vm": tc.vm}[c.name]
					time.Sleep(time.Duration(max(1, minutes)) * time.Minute)
					return errors.New("failed")
				})
				if !maps.Equal(started, tc.want) {
					t.Errorf("started in the minutes %v; want %v", started, tc.want)
				}
				if err == nil || strings.Count(err.Error(), "failed") != len(all) {
					t.Errorf("error %v; want that of each command", err)
				}
			})
		})
	}
}
