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

// loginHTTP1 is login for a request that switches protocols.
func loginHTTP1(_ context.Context, path, kubeContext string) (remote.Client, error) {
	client, server, err := kubelogin.AccessHTTP1(path, kubeContext)
	return remote.Client{HTTP: client, Server: server}, err
}

// ownKubeconfig returns the kubeconfig of login, and the directory of the files that it names by relative paths.
func ownKubeconfig(path, kubeContext string) (text []byte, dir string, err error) {
	text, err = kubelogin.Merged(path, kubeContext)
	return text, "", err
}
