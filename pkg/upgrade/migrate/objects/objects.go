// Package objects converts the cluster's objects from the formats of earlier releases, in the two steps of package migrate.
//
// The ConfigMap kube-system/cairn-format has their format, so a restored snapshot brings its own. Every server converts before it admits
// machines. The leading server repeats that while servers of an earlier release may write, and finishes a migration once all that read
// its objects are confirmed on this release. A node says so by an Annotation.
package objects

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	clientretry "k8s.io/client-go/util/retry"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// Annotation has on a Node the format of its machine's data. The machine cannot go back to a release of an earlier one.
const Annotation = "cairn-os.io/format"

const (
	namespace = metav1.NamespaceSystem
	formatMap = "cairn-format"
	formatKey = "format"

	// While a migration waits for machines, the leading server looks after firstPause, and then less often, down to lastPause.
	firstPause, lastPause = 2 * time.Second, time.Minute
)

// readers says which machines of an earlier release need what a migration removes.
type readers int

const (
	servers readers = iota
	allNodes
)

// migration is one change of a format. Each of its functions may be nil.
type migration struct {
	to      migrate.Format // the first format that has the change
	name    string
	readers readers

	convert, finish func(context.Context, Cluster) error
}

// migrations run in this order. They spell out names and keys, because those of other packages change with later formats.
var migrations = []migration{
	{to: 2, name: "a CA rotation includes service accounts", convert: refuseRotation},
	{to: 2, name: "the secrets of join tokens are encrypted", convert: encryptTokens, finish: removePlainTokens},
	{to: 2, name: "a node's record has cas", convert: addCAs, finish: removeAuthorities},
	{to: 2, name: "the policy for Nodes is cairn-nodes", finish: removeNodePolicy},
	{to: 2, name: "batteries are add-ons", readers: allNodes, convert: addAddons, finish: removeBatteries},
}

// Cluster is the objects of a cluster, as one server sees them.
type Cluster struct {
	Client         kubernetes.Interface // with an administrator's rights
	Dynamic        dynamic.Interface
	EncryptionFile string // of the server; see serverkey
	// ConfigTokens are cairn.token and cairn.agent_token if the server has founded the cluster.
	ConfigTokens []string
	// OnTrial reports whether the server goes back to the earlier release if this one fails.
	OnTrial func(context.Context) (bool, error)
}

// Convert makes the objects readable for this release. They stay readable for the one that wrote them. Its error wraps
// migrate.ErrLater if this release must not touch them.
func (c Cluster) Convert(ctx context.Context) error {
	_, err := c.convert(ctx)
	return err
}

// convert returns the migrations that are not finished.
func (c Cluster) convert(ctx context.Context) ([]migration, error) {
	format := migrate.First
	switch m, err := c.Client.CoreV1().ConfigMaps(namespace).Get(ctx, formatMap, metav1.GetOptions{}); {
	case err == nil:
		format = migrate.ParseFormat(m.Data[formatKey])
	case !apierrors.IsNotFound(err):
		return nil, fmt.Errorf("read the format of the cluster's data: %w", err)
	}
	if err := format.Check("the cluster's"); err != nil {
		return nil, err
	}
	open := slices.DeleteFunc(slices.Clone(migrations), func(m migration) bool { return m.to <= format })
	for _, m := range open {
		if err := c.run(ctx, m, m.convert); err != nil {
			return nil, err
		}
	}
	return open, nil
}

// run calls a function of a migration, and again if another server wrote the same object.
func (c Cluster) run(ctx context.Context, m migration, do func(context.Context, Cluster) error) error {
	if do == nil {
		return nil
	}
	if err := clientretry.RetryOnConflict(clientretry.DefaultRetry, func() error { return do(ctx, c) }); err != nil {
		return fmt.Errorf("migration to format %s (%s): %w", m.to, m.name, err)
	}
	return nil
}

// Run converts and finishes until the objects have the current format, and then waits for the end of ctx. It is for the leading server.
func (c Cluster) Run(ctx context.Context) error {
	for pause := firstPause; ; pause = min(pause*5/4, lastPause) {
		done, err := c.advance(ctx)
		if err != nil {
			return err
		}
		if done {
			<-ctx.Done()
		}
		if retry.Pause(ctx, pause) != nil {
			return nil
		}
	}
}

// advance finishes the migrations that no machine holds up. It raises the format and returns true if those are all.
func (c Cluster) advance(ctx context.Context) (done bool, err error) {
	oldest, err := c.oldestFormats(ctx) // first: after this look, no machine that it found confirmed writes an earlier format
	if err != nil {
		return false, err
	}
	open, err := c.convert(ctx)
	if err != nil || len(open) == 0 {
		return err == nil, err
	}
	done = true
	for _, m := range open {
		if oldest[m.readers] < m.to {
			done = false
		} else if err := c.run(ctx, m, m.finish); err != nil {
			return false, err
		}
	}
	if !done {
		return false, nil
	}
	return true, c.raiseFormat(ctx)
}

// oldestFormats returns the oldest format that each kind of readers may still need. A server without a Node counts as First.
func (c Cluster) oldestFormats(ctx context.Context) (map[readers]migrate.Format, error) {
	nodes, err := c.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	records, err := join.ListNodes(ctx, c.Client)
	if err != nil {
		return nil, err
	}
	oldest := map[readers]migrate.Format{servers: migrate.Current, allNodes: migrate.Current}
	declared := map[string]string{}
	for _, n := range nodes.Items {
		declared[n.Name] = n.Annotations[Annotation]
		oldest[allNodes] = min(oldest[allNodes], migrate.ParseFormat(declared[n.Name]))
	}
	for _, r := range records {
		if r.Role == membership.Server {
			oldest[servers] = min(oldest[servers], migrate.ParseFormat(declared[r.Name]))
		}
	}
	oldest[allNodes] = min(oldest[allNodes], oldest[servers])
	return oldest, nil
}

func (c Cluster) raiseFormat(ctx context.Context) error {
	m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: formatMap}, Data: map[string]string{formatKey: migrate.Current.String()}}
	maps := c.Client.CoreV1().ConfigMaps(namespace)
	_, err := maps.Create(ctx, m, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		_, err = maps.Update(ctx, m, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("write the format of the cluster's data: %w", err)
	}
	return nil
}
