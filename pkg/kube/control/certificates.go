package control

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/transport"

	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// ownAdmin is the configuration of this process's own administrator, which refers to the certificate: clients reread it
// after a renewal. The one that the operator copies holds the certificate itself.
const ownAdmin = "cairn-admin"

// rereadCertificates makes this process's clients look for renewed certificates often enough for the life of theirs.
// They do so every five minutes by default. It must be called before the first client is made.
func rereadCertificates(life time.Duration) {
	transport.CertCallbackRefreshDuration = min(transport.CertCallbackRefreshDuration, pki.Interval(life))
}

// certificateFiles owns the server's keys, its certificates, and the client configurations made of them. Two parts of this process
// change them: one when time passes, the other when the cluster's CAs are replaced.
type certificateFiles struct {
	log      *slog.Logger
	accounts accountKeys

	mu      sync.Mutex // held while the files are changed
	options Options    // its addresses follow the machine's
	stale   bool       // the client configurations are not up to date
}

// create makes what is missing. A server that joined got the key of the Secrets from another one: with a key of its own, it would
// write Secrets that the others cannot read.
func (c *certificateFiles) create() error {
	if err := c.ensure(); err != nil {
		// With the certificates that it has, the server starts on a full disk, and lets its owner delete what fills it.
		if _, missing := os.Stat(c.options.pair(pki.APIServer)); !diskFull(err) || missing != nil {
			return err
		}
		c.log.Error("certificates not renewed", "error", err)
	}
	file := c.options.encryption()
	if !c.options.Joined {
		return pki.EnsureEncryption(file, time.Now())
	}
	err := pki.CheckEncryption(file)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; this server joined a cluster and must have its key: cairnctl reset makes it join again", err)
	}
	return err
}

// ensure renews what is due.
func (c *certificateFiles) ensure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Without an address, for a pulled cable, the certificates stay valid for the ones of before.
	if addresses, err := ownAddresses(c.options); err == nil {
		c.options.addresses = addresses
	}
	written, err := pki.Ensure(c.options.pki())
	if len(written) > 0 {
		c.log.Info("certificates written", "files", written)
	}
	if err = errors.Join(err, c.follow(len(written) > 0)); err != nil {
		c.options.Problems.Set("certificates", failure(problem.CertificatesNotRenewed, "certificates of this server", "not renewed", err))
		return err
	}
	c.options.Problems.Set("certificates")
	return nil
}

// change has f change the files, and then updates the client configurations.
func (c *certificateFiles) change(f func(pki.Options) (changed bool, err error)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed, err := f(c.options.pki())
	return errors.Join(err, c.follow(changed))
}

// follow writes the client configurations and rereads the keys of service accounts after the certificates changed, and again
// until that succeeds.
func (c *certificateFiles) follow(changed bool) error {
	if c.stale = c.stale || changed; !c.stale {
		return nil
	}
	err := errors.Join(writeKubeconfigs(c.options), c.accounts.reload())
	c.stale = err != nil
	return err
}

func writeKubeconfigs(o Options) error {
	client := func(name string) kubeconfig.Client {
		return kubeconfig.Client{Server: o.url(), CAFile: o.ca(pki.ServerCA), PairFile: o.pair(name), User: name}
	}
	for name, file := range map[string]string{
		pki.ControllerManager: pki.ControllerManager, pki.Scheduler: pki.Scheduler, pki.Control: ownAdmin,
	} {
		if err := client(name).WriteReference(o.componentConfig(file)); err != nil {
			return err
		}
	}
	return client(pki.Admin).WriteEmbedded(o.AdminKubeconfig)
}

// renew keeps the certificates valid until ctx ends. The components reread them.
func (c *certificateFiles) renew(ctx context.Context, expiry *expiry) error {
	o := c.options // what does not change
	for {
		expiry.look(ctx)
		if retry.Pause(ctx, pki.Interval(o.Life)) != nil {
			return nil
		}
		if err := c.ensure(); err != nil {
			c.log.Error("certificates not renewed", "error", err)
		}
	}
}

// ownAddresses returns the machine's addresses. The first is the one to advertise: of the family of the first Service
// network, and one that the configuration names if it names any.
func ownAddresses(o Options) ([]netip.Addr, error) {
	all, err := nodeaddress.Candidates(o.Interface, o.NodeIPs...)
	switch {
	case err != nil && o.listen.IsValid():
		all = slices.Clone(o.NodeIPs)
	case err != nil:
		return nil, err
	}
	v4 := o.Settings.ServiceIP().Is4()
	first := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Is4() == v4 })
	if first < 0 {
		return nil, fmt.Errorf("the cluster's first Service network is %s, and this machine has no address of that family, only %v; set cairn.cluster.node_ip or cairn.network",
			o.Settings.ServiceCIDRs[0], all)
	}
	primary := all[first]
	return append([]netip.Addr{primary}, slices.Delete(all, first, first+1)...), nil
}
