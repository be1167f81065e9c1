//go:build cairnimage && linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// login reads a kubeconfig with a client certificate, by default the server's own. client-go would make the image larger.
func login(_ context.Context, path, kubeContext string) (remote.Client, error) {
	if kubeContext != "" {
		return remote.Client{}, usageError{errors.New("on a Cairn machine --context does not work; choose the context with `kubectl config use-context`")}
	}
	client, err := kubeclient.Load(kubeconfigPath(path))
	if err != nil {
		return remote.Client{}, fmt.Errorf("%w; run this on a server or on a workstation", err)
	}
	return remote.Client{HTTP: client.HTTP, Server: client.Server}, nil
}

// loginHTTP1 is login for a request that switches protocols. Package kubeclient speaks nothing else.
func loginHTTP1(ctx context.Context, path, kubeContext string) (remote.Client, error) {
	return login(ctx, path, kubeContext)
}

// ownKubeconfig returns the kubeconfig of login, and the directory of the files that it names by relative paths.
func ownKubeconfig(path, _ string) (text []byte, dir string, err error) {
	if path, err = filepath.Abs(kubeconfigPath(path)); err == nil {
		text, err = usertext.ReadFile(path)
	}
	return text, filepath.Dir(path), err
}

func kubeconfigPath(given string) string {
	return cmp.Or(given, os.Getenv("KUBECONFIG"), serverKubeconfig)
}
