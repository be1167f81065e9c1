package main

import (
	"fmt"

	"github.com/containerd/containerd/v2/client"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/kube/airgap"
	"github.com/cairn-os/cairn/pkg/kube/containerd"
	"github.com/cairn-os/cairn/pkg/kube/imagecache"
)

// imageCache returns a server's cache. containerd need not run yet.
func (d *daemon) imageCache(node string) (*imagecache.Cache, error) {
	o := containerd.DefaultOptions()
	c, err := client.New(o.Socket)
	if err != nil {
		return nil, fmt.Errorf("image cache: %w", err)
	}
	return &imagecache.Cache{
		Node: node, Store: imagecache.StoreOf(c), Disk: func() (airgap.Disk, error) { return airgap.DiskOf(o.Root) },
		Registries: d.registryAccess, Servers: imagecache.OwnServers, Log: d.log, Problems: d.problems,
	}, nil
}

func (d *daemon) registryAccess() imagecache.Registries {
	o := containerd.DefaultOptions()
	o.Registries = d.currentRegistries()
	return o.RegistryAccess()
}

// currentRegistries reads the configuration anew, because a change of cairn.registries restarts only containerd.
func (d *daemon) currentRegistries() config.Registries {
	cfg, err := config.Load(sources.Effective)
	if err != nil {
		cfg = d.cfg
	}
	all, _ := cfg.Cairn.Registries.WithFile(config.K3sRegistries) // the process containerd reports an error in that file
	return all
}
