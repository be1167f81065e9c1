//go:build !cairnimage || !linux

package main

import (
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	kubelogin "github.com/cairn-os/cairn/pkg/kube/login"
)

// login reads a kubeconfig as kubectl does.
func login(path, context string) (remote.Client, error) {
	client, server, err := kubelogin.Access(path, context)
	return remote.Client{HTTP: client, Server: server}, err
}
