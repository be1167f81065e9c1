//go:build !cairnimage || !linux

package main

import (
	"context"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	kubelogin "github.com/cairn-os/cairn/pkg/kube/login"
)

// login reads a kubeconfig as kubectl does.
func login(ctx context.Context, path, kubeContext string) (remote.Client, error) {
	client, server, err := kubelogin.Access(ctx, path, kubeContext)
	return remote.Client{HTTP: client, Server: server}, err
}
