//go:build cairnimage && linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
)

// login reads a kubeconfig with a client certificate, by default the server's own. client-go would make the image larger.
func login(_ context.Context, path, kubeContext string) (remote.Client, error) {
	if kubeContext != "" {
		return remote.Client{}, usageError{errors.New("on a Cairn machine --context does not work; choose the context with `kubectl config use-context`")}
	}
	client, err := kubeclient.Load(cmp.Or(path, os.Getenv("KUBECONFIG"), serverKubeconfig))
	if err != nil {
		return remote.Client{}, fmt.Errorf("%w; run this on a server or on a workstation", err)
	}
	return remote.Client{HTTP: client.HTTP, Server: client.Server}, nil
}
