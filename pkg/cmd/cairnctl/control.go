//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
)

// serverKubeconfig is the administrator's kubeconfig on a server.
const serverKubeconfig = "/etc/cairn/kubeconfig"

// askControl returns what ask gets from this server's control plane.
func askControl[T any](ctx context.Context, n node, ask func(*controlapi.Client, context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	c := controlapi.Open(n.paths.control)
	defer c.Close()
	c.Operator = operatorName(os.Getenv)
	answer, err := ask(c, ctx)
	if !socketapi.Down(err) {
		return answer, explain(err)
	}
	st, nodeErr := n.status(ctx)
	switch {
	case errors.Is(nodeErr, errUnreachable):
		return answer, nodeErr
	case nodeErr == nil && st.Role != "" && st.Role != "server":
		return answer, fmt.Errorf("this machine is not a server, its role is %s: run this command on a server", st.Role)
	case nodeErr == nil:
		if verdict := st.Judge(); !verdict.Healthy {
			return answer, fmt.Errorf("the control plane does not answer. %s", verdict)
		}
	}
	return answer, fmt.Errorf("the control plane does not answer: see 'cairnctl status' and 'cairnctl logs control' (%w)", err)
}

// operatorName says who runs the command, for the audit log: the Kubernetes user of --node, the comment of the SSH key and the
// client's address, or "local".
func operatorName(env func(string) string) string {
	name := cmp.Or(env(remote.UserVariable), "local")
	if address, _, _ := strings.Cut(env("SSH_CONNECTION"), " "); address != "" {
		name = strings.TrimSpace(env("SSH_PUBKEYINFO") + " from " + address) // Dropbear sets it
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, name)
}
