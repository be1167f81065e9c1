package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/hack/bench"
)

// fewObjects is how many ConfigMaps, Secrets and Events the small cluster has, each. It has a tenth as many Services.
const fewObjects = 300

// alone runs f with a new single server of Cairn.
func (r *run) alone(ctx context.Context, label string, f func(*machine, owner) error) (err error) {
	r.step.Update("start")
	c, err := newCluster(ctx, r.kinds()[0], r.Dir, label, r.Built.Tree, 151, server)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.end()) }()
	o, err := c.open(ctx, r.Built.Tree)
	if err != nil {
		return err
	}
	return f(c.machines[0], o)
}

// timed runs a command line on a machine of Cairn, and returns how long that took.
func (m *machine) timed(ctx context.Context, line string) (time.Duration, error) {
	begin := time.Now()
	if out, err := m.power.run(ctx, line); err != nil {
		return 0, fmt.Errorf("%s: %w\n%s", line, err, out)
	}
	return time.Since(begin), nil
}

// commands measures the operator's commands in a cluster with few objects, and with ten times as many.
func (r *run) commands(ctx context.Context) error {
	const baseline = "kubectl get services,events --all-namespaces"
	r.notes = append(r.notes, "commands: they run on the server, and the peer is `"+baseline+"` there")
	return r.alone(ctx, "commands", func(m *machine, _ owner) error {
		api, err := m.client(ctx)
		if err != nil {
			return err
		}
		from := 0
		for _, objects := range []int{fewObjects, 10 * fewObjects} {
			r.step.Update(fmt.Sprint(objects, " objects of each kind"))
			if err := createObjects(ctx, api, from, objects); err != nil {
				return err
			}
			from = objects
			if err := m.awaitSteady(ctx, "it is healthy", func() bool { _, err := m.timed(ctx, "cairnctl --node "+m.name+" status"); return err == nil }); err != nil {
				return err
			}
			for _, command := range []string{"status", "--node " + m.name + " status", "support --file -"} {
				var took pair[[]time.Duration]
				for range r.Plan.Rounds {
					own, ownErr := m.timed(ctx, "cairnctl "+command+" >/dev/null")
					peer, peerErr := m.timed(ctx, baseline+" >/dev/null")
					if err := errors.Join(ownErr, peerErr); err != nil {
						return err
					}
					took = pair[[]time.Duration]{append(took[0], own), append(took[1], peer)}
				}
				name := fmt.Sprintf("%d ConfigMaps, Secrets and Events: cairnctl %s", objects, strings.Replace(command, m.name, "NAME", 1))
				r.addSeconds(name, bench.Budget{}, bench.Median(took[0]), bench.Median(took[1]))
			}
		}
		return nil
	})
}

func createObjects(ctx context.Context, api kubernetes.Interface, from, to int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(clients)
	core, text, create := api.CoreV1(), map[string]string{"text": strings.Repeat("roll 0.40\n", 100)}, metav1.CreateOptions{}
	for i := from; i < to; i++ {
		group.Go(func() error {
			var errs [4]error
			meta := metav1.ObjectMeta{Name: fmt.Sprint("o", i), Namespace: namespace}
			_, errs[0] = core.ConfigMaps(namespace).Create(ctx, &corev1.ConfigMap{ObjectMeta: meta, Data: text}, create)
			_, errs[1] = core.Secrets(namespace).Create(ctx, &corev1.Secret{ObjectMeta: meta, StringData: text}, create)
			_, errs[2] = core.Events(namespace).Create(ctx, &corev1.Event{
				ObjectMeta: meta, Type: corev1.EventTypeNormal, Reason: "Changed", Message: "the prices have changed", LastTimestamp: metav1.Now(),
				InvolvedObject: corev1.ObjectReference{Kind: "ConfigMap", Namespace: namespace, Name: meta.Name},
			}, create)
			if i%10 == 0 {
				_, errs[3] = core.Services(namespace).Create(ctx, &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}, create)
			}
			return errors.Join(errs[:]...)
		})
	}
	return group.Wait()
}
