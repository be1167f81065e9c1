// Package runner starts built images as machines, in QEMU or in namespaces, and uses them over SSH and the Kubernetes
// API. "build.sh run" does so for a person. The package's tests are the project's machine tests: clusters, upgrades,
// faults.
package runner

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/config"
)

// Machine is a running machine.
type Machine interface {
	// Name is its host name and its node's name.
	Name() string
	// PowerOn is when it was started.
	PowerOn() time.Time
	// Console is what it prints.
	Console() *Console
	// Run runs a command line as root on the machine and returns what it
	// printed.
	Run(ctx context.Context, line string) (string, error)
	// API is the URL of its Kubernetes API as this machine reaches it.
	API() string
	// Page is the URL of HelloPort as this machine reaches it.
	Page() string
	// Done is closed when the machine has ended.
	Done() <-chan struct{}
	// Kill ends it as a pulled plug would.
	Kill() error
}

// writeKubeconfig fetches the administrator's kubeconfig of m once it is
// there, points it to the address that is reachable from here and writes it
// to path.
func writeKubeconfig(ctx context.Context, m Machine, path string) error {
	var text string
	err := pollSlowly(ctx, m.Name()+" has made its kubeconfig", func(ctx context.Context) (err error) {
		text, err = m.Run(ctx, "cat /etc/cairn/kubeconfig")
		return err
	})
	if err != nil {
		return err
	}
	cfg, err := clientcmd.Load([]byte(text))
	if err != nil {
		return fmt.Errorf("kubeconfig of %s: %w", m.Name(), err)
	}
	for _, cluster := range cfg.Clusters {
		cluster.Server = m.API()
	}
	return clientcmd.WriteToFile(*cfg, path)
}

// Access waits until m hands out its kubeconfig, writes it into dir as
// "kubeconfig" with a link to kubectl beside it if the build has one, and returns a client.
func Access(ctx context.Context, m Machine, built *image.Output, dir string) (*Cluster, error) {
	path := filepath.Join(dir, "kubeconfig")
	if err := writeKubeconfig(ctx, m, path); err != nil {
		return nil, err
	}
	if built.KubeCtl == "" {
		return Connect(path)
	}
	link := filepath.Join(dir, "kubectl")
	if err := os.Remove(link); err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	if err := os.Symlink(built.KubeCtl, link); err != nil {
		return nil, err
	}
	return Connect(path)
}

// seedConfig is the cloud-config of a demonstration machine, with extra merged
// over it.
func seedConfig(name, authorizedKey string, cairn config.Cairn, extra []byte) ([]byte, error) {
	c := config.Config{Hostname: name, Cairn: cairn}
	if authorizedKey != "" {
		c.SSHAuthorizedKeys = []string{authorizedKey}
	}
	base, err := c.Marshal()
	if err != nil {
		return nil, err
	}
	_, text, err := config.Merge([]config.Source{{Name: "the demonstration", Data: base}, {Name: "--config", Data: extra}})
	return text, err
}
