package cgroup

import (
	"maps"
	"os"
	"testing"
	"testing/fstest"
)

func TestWritten(t *testing.T) {
	sys := t.TempDir()
	const zram = "253:0 rbytes=0 wbytes=9000 rios=0 wios=9\n"
	if err := os.CopyFS(sys, fstest.MapFS{
		"dev/block/179:0/device":        {},
		"fs/cgroup/io.stat":             {Data: []byte(zram + "179:0 rbytes=1 wbytes=5000000100 rios=1 wios=9\n")},
		"fs/cgroup/kubepods/io.stat":    {Data: []byte("179:0 rbytes=1 wbytes=5000000000 rios=1 wios=1\n")},
		"fs/cgroup/cairn/io.stat":       {Data: []byte("179:0 rbytes=1 wbytes=70 rios=1 wios=1\n")},
		"fs/cgroup/cairn/store/io.stat": {Data: []byte("254:0 \n179:0 rbytes=1 wbytes=70 rios=1 wios=1\n")},
		"fs/cgroup/cairn/dns/io.stat":   {Data: []byte(zram)},
	}); err != nil {
		t.Fatal(err)
	}
	if got, want := Written(sys), map[string]int64{"pods": 5e9, "store": 70, "other": 30}; !maps.Equal(got, want) {
		t.Errorf("written %v; want %v", got, want)
	}
}
