//go:build cgo

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/space"
)

func TestRoomForStart(t *testing.T) {
	const mib = 1 << 20
	for _, tc := range []struct {
		name             string
		who              standing
		state            space.State
		free, freeInodes int64
		waited           time.Duration
		want             bool
	}{
		{"low", oneOfSeveral, space.Low, 100 * mib, 500, 0, true},
		{"full, while the others may serve", oneOfSeveral, space.Full, 80 * mib, 500, 0, false},
		{"full for a while", oneOfSeveral, space.Full, 80 * mib, 500, reserveTime, true},
		{"no room for a snapshot", oneOfSeveral, space.Full, 60 * mib, 500, time.Hour, false},
		{"no inodes for a snapshot", oneOfSeveral, space.Exhausted, 900 * mib, 5, time.Hour, false},
		{"full", onlyVoter, space.Full, 50 * mib, 500, 0, true},
		{"exhausted, with a standby", onlyVoter, space.Exhausted, 16 * mib, 500, time.Hour, false},
		{"exhausted and alone", onlyMember, space.Exhausted, 16 * mib, 2, 0, true},
		{"not a block", onlyMember, space.Exhausted, 0, 500, 0, false},
		{"not an inode", onlyMember, space.Exhausted, 900 * mib, 0, 0, false},
	} {
		r := room{
			standing: tc.who, short: space.Shortage{Bytes: space.Level{State: tc.state}}, snapshot: 20 * mib, waited: tc.waited,
			usage: space.Usage{Size: 2048 * mib, Free: tc.free, Inodes: 100_000, FreeInodes: tc.freeInodes},
		}
		if got := r.enough(); got != tc.want {
			t.Errorf("%s: enough() = %t; want %t", tc.name, got, tc.want)
		}
	}
}

// takeSpace takes all the space that is left, by files in dir.
func takeSpace(t *testing.T, dir string) {
	t.Helper()
	f, err := os.CreateTemp(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for size, at := int64(1<<30), int64(0); size >= 1<<20; {
		if unix.Fallocate(int(f.Fd()), 0, at, size) == nil {
			at += size
		} else {
			size /= 2
		}
	}
	occupy(t, f.Name()+".rest")
}

// takeInodes takes all inodes that are left, by files in dir.
func takeInodes(t *testing.T, dir string) {
	t.Helper()
	for {
		f, err := os.CreateTemp(dir, "")
		if errors.Is(err, syscall.ENOSPC) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
}

// TestStartsAgainAndAgain fills the disk of a server that is alone, and again after each of its starts.
func TestStartsAgainAndAgain(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root to mount a small disk")
	}
	for _, tc := range []struct {
		code problem.Code
		size int64
		take func(*testing.T, string)
	}{{problem.StoreDiskFull, 2 << 30, takeSpace}, {problem.StoreNoInodes, 512 << 20, takeInodes}} {
		t.Run(string(tc.code), func(t *testing.T) {
			c := newTestCluster(t)
			n := c.add(withBoard, func(o *Config) { mountSmall(t, o.Dir, tc.size) })
			junk := filepath.Join(n.config.Dir, "junk")
			if err := os.Mkdir(junk, 0o700); err != nil {
				t.Fatal(err)
			}
			keys := map[string]int{}
			for round := range 3 {
				// The API server's own lease stands for what a start must write.
				prefix := fmt.Sprintf("/registry/masterleases/%d/", round)
				putKeys(t, c.client(t, n), prefix, 5)
				keys[prefix] = 5
				tc.take(t, junk)
				n.shows(t, tc.code)
				tc.take(t, junk) // what the store has released
				c.halt(n)
				c.start(n)
				wantKeys(t, c.client(t, n), keys)
				n.shows(t, tc.code)
			}
			if err := os.RemoveAll(junk); err != nil {
				t.Fatal(err)
			}
			n.shows(t)
			putKeys(t, c.client(t, n), "/registry/configmaps/shop/", 5)
		})
	}
}

// TestStartAfterPowerCutOnFullDisk: no reserve is left, and dqlite's open segments are still there.
func TestStartAfterPowerCutOnFullDisk(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root to mount a small disk")
	}
	c := newTestCluster(t)
	n := c.add(withBoard, func(o *Config) { mountSmall(t, o.Dir, 512<<20) })
	putKeys(t, c.client(t, n), "/t/", 20)
	dir, cut := n.config.Dir, t.TempDir()
	if err := os.CopyFS(cut, os.DirFS(memberDir(dir))); err != nil {
		t.Fatal(err)
	}
	c.halt(n)
	for _, path := range []string{memberDir(dir), filepath.Join(dir, reserveFile), filepath.Join(dir, startReserveFile), snapshotsDir(dir)} {
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.CopyFS(memberDir(dir), os.DirFS(cut)); err != nil {
		t.Fatal(err)
	}
	takeSpace(t, dir)
	c.start(n)
	wantKeys(t, c.client(t, n), map[string]int{"/t/": 20})
	putKeys(t, c.client(t, n), "/registry/masterleases/", 5)
}

// TestAllDisksFull starts three voters whose disks were filled while they were off, reserves for running included.
func TestAllDisksFull(t *testing.T) {
	lane.Long(t, 1, lane.Unit)
	if os.Getuid() != 0 {
		t.Skip("needs root to mount a small disk")
	}
	c := newTestCluster(t)
	for range 3 {
		c.add(withBoard, func(o *Config) { mountSmall(t, o.Dir, 2<<30) })
	}
	c.roles(c.nodes[0], "n1 voter", "n2 voter", "n3 voter")
	putKeys(t, c.client(t, c.nodes[0]), "/t/", 20)
	for _, n := range c.nodes {
		n.eventually(t, "it knows that others vote", func() bool {
			who, err := newNode(n.config).space.standing()
			return err == nil && who == oneOfSeveral
		})
	}
	for _, n := range c.nodes {
		c.halt(n)
		if err := os.Remove(filepath.Join(n.config.Dir, reserveFile)); err != nil {
			t.Fatal(err)
		}
		takeSpace(t, n.config.Dir)
	}
	var starts sync.WaitGroup
	for _, n := range c.nodes {
		starts.Go(func() { c.start(n) })
	}
	starts.Wait()
	client := c.client(t, c.leader())
	wantKeys(t, client, map[string]int{"/t/": 20})
	putKeys(t, client, "/registry/masterleases/", 5)
	for _, n := range c.nodes {
		n.shows(t, problem.StoreDiskFull)
	}
}
