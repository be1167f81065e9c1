package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/problem"
)

// saveAgain is the pause after the revocations could not be saved.
const saveAgain = 30 * time.Second

// revocations keeps this server's revocation.List: it copies the cluster's revocations to the disk, and applies them again to a store
// that has gone back.
type revocations struct {
	list     *revocation.List
	client   kubernetes.Interface
	withdraw join.Withdraw
	options  Options
	log      *slog.Logger
	added    chan struct{}
}

func newRevocations(o Options, client kubernetes.Interface, withdraw join.Withdraw, log *slog.Logger) *revocations {
	list, err := revocation.Open(filepath.Join(o.DataDir, revocation.FileName))
	if err != nil {
		log.Error("this server's revocations are lost; it copies those of the store", "error", err)
	}
	return &revocations{list: list, client: client, withdraw: withdraw, options: o, log: log, added: make(chan struct{}, 1)}
}

// reapply writes what the store lacks of the list.
func (r *revocations) reapply(ctx context.Context) error {
	known := r.list.Current(time.Now())
	return errors.Join(access.Reapply(ctx, r.client, known), join.Reapply(ctx, r.client, known, r.options.Node, r.withdraw))
}

// add has run save a revocation.
func (r *revocations) add(revoked revocation.Revocation) {
	r.list.Add(revoked)
	select {
	case r.added <- struct{}{}:
	default:
	}
}

// run adds the revocations of tokens and nodes to the list, and saves that, until ctx ends.
func (r *revocations) run(ctx context.Context) error {
	factory := informers.NewSharedInformerFactoryWithOptions(r.client, 0, informers.WithNamespace(join.Namespace),
		informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.FieldSelector = "type=" + string(join.RevocationType) }))
	defer factory.Shutdown()
	_, err := factory.Core().V1().Secrets().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: func(object any) {
		if revoked, ok := join.ReadRevocation(object.(*corev1.Secret)); ok {
			r.add(revoked)
		}
	}})
	if err != nil {
		return fmt.Errorf("watch revocations: %w", err)
	}
	factory.Start(ctx.Done())
	for {
		var again <-chan time.Time
		if !r.save() {
			again = time.After(saveAgain)
		}
		select {
		case <-ctx.Done():
			r.save()
			return nil
		case <-r.added:
		case <-again:
		}
	}
}

// save reports whether the list is on the disk.
func (r *revocations) save() bool {
	const topic = "revocations"
	err := r.list.Save(time.Now())
	if err != nil {
		r.log.Warn("revocations not saved", "error", err)
		r.options.Problems.Set(topic, problem.RevocationsNotSaved.New("file "+revocation.FileName, "it cannot be written, so a restore would undo the newest revocations"))
		return false
	}
	r.options.Problems.Set(topic)
	return true
}
