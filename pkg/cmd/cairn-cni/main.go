// Command cairn-cni is the reference CNI plugins (https://www.cni.dev/plugins/current/) in one file, as in k3s. The name that it is called
// by says which.
package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
)

// upstream holds the main function of each plugin. The build fills it; see pkg/build/binaries/commands.go.
var upstream = map[string]func(){}

func main() {
	plugin, ok := upstream[filepath.Base(os.Args[0])]
	if !ok {
		fmt.Fprintf(os.Stderr, "cairn-cni: call this program through a symlink named after one of its plugins: %v\n", slices.Sorted(maps.Keys(upstream)))
		os.Exit(2)
	}
	if filepath.Base(os.Args[0]) == "host-local" && os.Getenv("CNI_COMMAND") == "ADD" {
		held, err := claimAddresses()
		if err != nil {
			fmt.Fprintln(os.Stderr, "cairn-cni: claim the pod's addresses:", err)
			os.Exit(1)
		}
		defer held.Close() // does nothing to nil
	}
	plugin()
}

// claimAddresses puts the addresses that are reserved for the pod into the configuration on standard input.
func claimAddresses() (held *os.File, err error) {
	config, err := io.ReadAll(os.Stdin)
	if err != nil {
		return nil, err
	}
	if config, held, err = podaddress.Claim(podaddress.Dir, config, os.Getenv("CNI_ARGS")); err != nil {
		return nil, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	os.Stdin = r
	go func() {
		_, _ = w.Write(config) // the plugin reports a configuration that is cut short
		w.Close()
	}()
	return held, nil
}
