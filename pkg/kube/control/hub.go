package control

import (
	"context"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/kube/hub"
)

func (p *plane) makeHub() error {
	if p.options.HubPort == 0 {
		return nil
	}
	key, err := fleet.LoadKey(p.options.encryption(), fleet.AsHub)
	if err != nil {
		return err
	}
	p.hub, err = hub.New(hub.Options{Key: key, Config: p.config, Log: p.log, Problems: p.options.Problems})
	return err
}

// runHub serves sites once this release can read the cluster's objects.
func (p *plane) runHub(ctx context.Context) error {
	if awaitClosed(ctx, p.bootstrap.converted) != nil {
		return nil
	}
	return p.hub.Serve(ctx, p.options.Node, p.options.HubPort)
}
