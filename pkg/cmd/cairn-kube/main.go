// Command cairn-kube has the daemons of Kubernetes in one file: the control plane, the node's part, containerd and DNS. The first
// argument says which. The commands that people type are in cairn-tools.
package main

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
)

const usage = `usage: cairn-kube COMMAND [ARGUMENT...]

  join        make the machine a member of its cluster
  control     apiserver, controller-manager and scheduler
  node        kubelet, kube-proxy and pod network
  dns         names for pods
  containerd  container runtime
`

func main() {
	if len(os.Args) < 2 || !slices.Contains([]string{"join", "control", "node", "dns", "containerd"}, os.Args[1]) {
		fmt.Fprint(os.Stderr, usage)
		os.Exit(2)
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	if err := runDaemon(log, os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintf(os.Stderr, "cairn-kube %s: %v\n", os.Args[1], err)
		os.Exit(1)
	}
}
