package main

import (
	"context"
	"crypto/x509"

	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/split"
	"github.com/cairn-os/cairn/pkg/kube/control"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// splitWatch looks for a second cluster with the keys of this server's.
func (d *daemon) splitWatch(o control.Options) *split.Watch {
	return &split.Watch{
		Node: o.Node, Identity: o.Identity, Dir: layout.StateDir, Problems: d.problems, Log: d.log,
		CAs: func() ([]*x509.Certificate, error) {
			return cert.CertsFromFile(pki.CertFile(layout.ServerTLSDir, pki.ServerCA))
		},
		Store: func(ctx context.Context) (storeapi.Status, error) {
			store := storeapi.Open(o.StoreSocket)
			defer store.Close()
			return store.Status(ctx)
		},
		Find: func(ctx context.Context) []string { return discovery.Find(ctx, layout.APIPort) },
		Stop: func(ctx context.Context) error {
			return initctl.Client{Path: initctl.Path}.Do(ctx, initctl.Request{Verb: initctl.VerbReboot})
		},
	}
}
