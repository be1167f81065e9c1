package rotation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/versioned"
)

// ErrRefused says that no replacement can begin now. The error's text says why and what to do.
var ErrRefused = errors.New("the CAs cannot be replaced now")

// BeginOptions are for the server that is told to replace the CAs.
type BeginOptions struct {
	Client         kubernetes.Interface // with an administrator's rights
	PKI            pki.Options          // of the server
	EncryptionFile string               // of the server; see serverkey
	By             string               // the server's name
	// Present returns why a server or a witness cannot take part at the moment, or nil. It is called for several at once.
	Present func(context.Context, join.NodeRecord) error
	Log     *slog.Logger
	Now     func() time.Time // nil: time.Now
}

// Check returns an error that wraps ErrRefused if no replacement can begin now: because another one is under way or has just
// ended, or because a server or a witness is missing.
func Check(ctx context.Context, o BeginOptions) error {
	if o.Now == nil {
		o.Now = time.Now
	}
	s, err := get(ctx, o.Client)
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", ErrRefused, err)
	case s != nil:
		return underWay(s)
	}
	if err := o.settled(); err != nil {
		return err
	}
	records, err := join.ListNodes(ctx, o.Client)
	if err != nil {
		return err
	}
	records = slices.DeleteFunc(records, func(r join.NodeRecord) bool { return r.Role == membership.Agent })
	if len(records) == 0 {
		return fmt.Errorf("%w: no server is recorded yet", ErrRefused)
	}
	slices.SortFunc(records, func(a, b join.NodeRecord) int { return cmp.Compare(a.Name, b.Name) })
	absent := make([]error, len(records))
	var asked sync.WaitGroup
	for i, r := range records {
		asked.Go(func() { absent[i] = o.present(ctx, r) })
	}
	asked.Wait()
	if err := errors.Join(absent...); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return nil
}

// between is the least time from the beginning of one replacement to that of the next. Kubernetes' own clients and Cairn's agents
// check every five minutes whether a CA changed, and must not miss one: a cross certificate leads from one CA
// to the next, but not further.
const between = 6 * time.Minute

// settled returns an error while some machines may not know of the last replacement. The names of its CAs say when it
// began.
func (o BeginOptions) settled() error {
	if _, err := os.Stat(pki.CrossFile(o.PKI.Dir, pki.ServerCA)); err != nil {
		return nil // there was none
	}
	certs, err := cert.CertsFromFile(pki.CertFile(o.PKI.Dir, pki.ServerCA))
	if err != nil {
		return fmt.Errorf("CA of servers: %w", err)
	}
	_, text, _ := strings.Cut(certs[0].Subject.CommonName, "@")
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return nil // not made by a replacement
	}
	if age := o.Now().Sub(time.Unix(seconds, 0)); age >= 0 && age < between {
		return fmt.Errorf("%w: they were replaced a moment ago, and some machines still follow; try again in %s", ErrRefused, (between - age).Round(time.Second))
	}
	return nil
}

func (o BeginOptions) present(ctx context.Context, r join.NodeRecord) error {
	err := o.Present(ctx, r)
	if err == nil {
		return nil
	}
	_, missing := o.Client.CoreV1().Nodes().Get(ctx, r.Name, metav1.GetOptions{})
	remove := removal(r.Name, !apierrors.IsNotFound(missing))
	if r.Role == membership.Witness {
		remove = "cairnctl store remove " + r.Name
	}
	return fmt.Errorf("%s %s cannot take part (%w): bring it back, or remove it with %q", r.Role, r.Name, err, remove)
}

// Begin calls Check, and then makes the new CAs and the Secret. From then on the servers replace the old ones.
func Begin(ctx context.Context, o BeginOptions) (*State, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if err := Check(ctx, o); err != nil {
		return nil, err
	}
	all, err := pki.Successors(o.PKI)
	if err != nil {
		return nil, err
	}
	id, err := identify(all)
	if err != nil {
		return nil, err
	}
	if all, err = encrypt(o.EncryptionFile, all); err != nil {
		return nil, err
	}
	now := o.Now().UTC().Truncate(time.Second)
	s := &State{ID: id, Stage: trust, Since: now, Begun: now, By: o.By, Successors: all}
	secret, err := s.fill(nil)
	if err != nil {
		return nil, err
	}
	_, err = o.Client.CoreV1().Secrets(join.Namespace).Create(ctx, secret, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil, fmt.Errorf("%w: another replacement began at this moment", ErrRefused)
	}
	if err != nil {
		return nil, fmt.Errorf("create secret %s: %w", join.RotationName, err)
	}
	o.Log.Warn("CAs: their replacement begins", "id", id)
	tell(ctx, o.Client, o.Log, nodeevent.Event{Node: o.By, At: now, Reason: replaced, Message: "stage trust: all servers are to trust new CAs, too"})
	return s, nil
}

func underWay(s *State) error {
	return fmt.Errorf("%w: a replacement is under way since %s, begun on %s, in the stage %s; \"cairnctl cluster status\" shows it",
		ErrRefused, s.Begun.UTC().Format(time.RFC3339), s.By, s.Stage)
}

// get returns the replacement under way, nil for none.
func get(ctx context.Context, client kubernetes.Interface) (*State, error) {
	s, err := client.CoreV1().Secrets(join.Namespace).Get(ctx, join.RotationName, metav1.GetOptions{})
	// In each stage client-go closes the connections with an old certificate, even in the middle of an answer.
	for again := 0; errors.Is(err, net.ErrClosed) && again < 3; again++ {
		s, err = client.CoreV1().Secrets(join.Namespace).Get(ctx, join.RotationName, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read secret %s: %w", join.RotationName, err)
	}
	state, err := parse(s)
	if err != nil && !errors.Is(err, versioned.ErrLater) {
		err = fmt.Errorf("%w; if it is damaged, \"kubectl -n %s delete secret %s\" ends the replacement; after the stage %s do that only "+
			"if all servers sign with the same CA, see \"cairnctl certificate list\" on each", err, join.Namespace, join.RotationName, trust)
	}
	return state, err
}
