package main

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"

	"github.com/coreos/go-systemd/v22/daemon"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/store/external"
	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

// loadConfig reads the node's configuration. It is empty if there is no file.
func loadConfig(path string) (*config.Config, error) {
	c, err := config.Load(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, config.ErrNoConfig) {
		return &config.Config{}, nil
	}
	return c, err
}

// serveExternal serves the database that d names, until ctx ends. If d names none, it returns false, and this process runs its own
// store.
func serveExternal(ctx context.Context, d config.Datastore, socket string, log *slog.Logger) (bool, error) {
	switch d.Kind() {
	case config.Own:
		return false, nil
	case config.Etcd:
		return true, errors.New("cairn.datastore.endpoint is an etcd cluster, which the apiserver asks itself; no store is needed")
	}
	say := func(state string) error {
		_, err := daemon.SdNotify(false, state)
		return err
	}
	ctx, ended := context.WithCancel(ctx)
	defer ended()
	return true, external.Run(ctx, external.Config{
		Endpoint: d.Endpoint, CAFile: pemtext.Path(d.CAFile), CertFile: pemtext.Path(d.CertFile), KeyFile: pemtext.Path(d.KeyFile),
		Ready: func() error {
			go notify.Feeder{Check: func(ctx context.Context) error { return frontAlive(ctx, socket) }, Log: log}.Run(ctx)
			return say(daemon.SdNotifyReady)
		},
		Status: func(message string) {
			if err := say(notify.Status(message)); err != nil {
				log.Warn("store: notify status", "error", err)
			}
		},
	}, socket, log)
}

// frontAlive returns an error if the etcd interface at socket does not answer. It does not ask the database.
func frontAlive(ctx context.Context, socket string) error {
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	return err
}
