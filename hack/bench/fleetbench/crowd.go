package fleetbench

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/site"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// crowd is simulated sites in this process. Each has the link of a real server, with its default pauses, and a report that never changes.
type crowd struct {
	keys  []fleet.Key
	sites []*site.Site
}

func newCrowd(size int, token string) (*crowd, error) {
	c := &crowd{}
	for i := range size {
		seed := sha256.Sum256(fmt.Append(nil, i))
		key, report := fleet.KeyOf(seed[:]), reportOf(i)
		s, err := site.New(site.Options{
			Key: key, URL: hubURL, Token: token, Node: "server", Report: func(context.Context) fleet.Report { return report },
			Upgrade: doneAtOnce,
		})
		if err != nil {
			return nil, err
		}
		c.keys, c.sites = append(c.keys, key), append(c.sites, s)
	}
	return c, nil
}

func doneAtOnce(_ context.Context, s fleet.Standing) (fleet.Progress, error) {
	if t := s.Order.Upgrade; t.Target != "" && !t.Hold {
		return t.Answer(fleet.PhaseDone, ""), nil
	}
	return fleet.Progress{}, nil
}

// reportOf returns that of a server and two tills. Every twentieth shop has a problem.
func reportOf(shop int) fleet.Report {
	r := fleet.Report{SeesCluster: true}
	for i, name := range []string{"server", "till-1", "till-2"} {
		r.Machines = append(r.Machines, fleet.Machine{
			Name: name, Role: config.RoleAgent, Ready: true, Version: "1.4.2", Architecture: "amd64", Address: fmt.Sprint("192.168.1.", 10+i),
			Model: "Example Mini PC 400", Serial: fmt.Sprintf("SN%07d%d", shop, i), MemoryBytes: 8 << 30, DiskBytes: 128 << 30, DiskUsedPercent: 35,
		})
	}
	r.Machines[0].Role, r.Machines[0].LastBackup = config.RoleServer, time.Now()
	if shop%20 == 0 {
		r.Problems = []fleet.Problem{{Machine: "till-1", Problem: problem.HealthCheckFailed.New("check printer", "it does not answer")}}
	}
	return r
}

// start starts 200 sites a second, which is below the hub's limit for one address. The function that it returns ends them, and waits.
func (c *crowd) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for i, s := range c.sites {
		running.Go(func() {
			if retry.Pause(ctx, time.Duration(i)*time.Second/200) == nil {
				s.Run(ctx)
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// connected returns an error unless exactly that many sites have a link and their name.
func (c *crowd) connected(want int) error {
	n := 0
	for _, s := range c.sites {
		if s.Hub().State == status.HubConnected {
			n++
		}
	}
	if n != want {
		return fmt.Errorf("%d are connected", n)
	}
	return nil
}
