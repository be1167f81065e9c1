package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// The ports of the application: in its pod, on Cairn's load balancer, and on vanilla's node, which has no load balancer.
const (
	podPort      = 8080
	balancerPort = 80
	nodePort     = runner.HelloPort
)

// answers measures what a shop sees of a power cut: from power-on of all servers to the first answer of an application.
func (r *run) answers(ctx context.Context, servers int, first byte) (err error) {
	both, err := r.both(ctx, fmt.Sprint("cut", servers), first, slices.Repeat([]role{server}, servers)...)
	defer endAll(both, &err)
	if err != nil {
		return err
	}
	for _, c := range both {
		r.step.Update("deploy an application, " + c.kind.name())
		if err := c.installApplication(ctx, r.Built.HelloTag); err != nil {
			return fmt.Errorf("%s: %w", c.kind.name(), err)
		}
	}
	var took pair[[]time.Duration]
	if err := r.turns(r.Plan.Starts, "power-on to an answer", both, func(i int, _ *machine) error {
		d, err := both[i].measureAnswer(ctx)
		took[i] = append(took[i], d)
		return err
	}); err != nil {
		return err
	}
	name := fmt.Sprintf("start again, servers: %d: power-on to an answer through a load balancer", servers)
	r.addSeconds(name, bench.AtMostPeer(answerGoal), bench.Median(took[0]), bench.Median(took[1]))
	return nil
}

// installApplication forms the cluster, runs an application on its first machine, and cuts the power.
func (c *cluster) installApplication(ctx context.Context, image string) error {
	if err := c.form(ctx); err != nil {
		return err
	}
	m := c.machines[0]
	api, err := m.client(ctx)
	if err != nil {
		return err
	}
	labels := map[string]string{"app": "shop"}
	meta := metav1.ObjectMeta{Name: "shop"}
	if _, err := api.AppsV1().Deployments(namespace).Create(ctx, &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{
		Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: barePod("", m.name, image).Spec},
	}}, metav1.CreateOptions{}); err != nil {
		return err
	}
	if _, err := api.CoreV1().Services(namespace).Create(ctx, &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, Selector: labels,
		Ports: []corev1.ServicePort{{Port: balancerPort, TargetPort: intstr.FromInt32(podPort), NodePort: nodePort}},
	}}, metav1.CreateOptions{}); err != nil {
		return err
	}
	if err := m.awaitAnswer(ctx); err != nil {
		return err
	}
	return c.cutPower(ctx)
}

// measureAnswer starts all machines, waits for the application, and cuts the power again.
func (c *cluster) measureAnswer(ctx context.Context) (time.Duration, error) {
	begin := time.Now()
	if err := c.start(ctx); err != nil {
		return 0, err
	}
	if err := c.machines[0].awaitAnswer(ctx); err != nil {
		return 0, err
	}
	return time.Since(begin), c.cutPower(ctx)
}

// cutPower lets the start end, and cuts the power of all machines.
func (c *cluster) cutPower(ctx context.Context) error {
	return errors.Join(retry.Pause(ctx, 5*time.Second), c.kill())
}

// awaitAnswer asks m for the application's page until it gets it.
func (m *machine) awaitAnswer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	return m.wait(ctx, "the application answers", func(context.Context) (bool, error) {
		err := m.fetchPage(100 * time.Millisecond) // the kernel would repeat a lost SYN only after a second
		return err == nil, err
	})
}

// fetchPage asks m once for the application's page, on a new connection. It waits for that as long as connect, and a second in all.
func (m *machine) fetchPage(connect time.Duration) error {
	dialer := &net.Dialer{Timeout: connect}
	client := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}, Timeout: time.Second}
	answer, err := client.Get("http://" + netip.AddrPortFrom(m.address.Addr(), m.kind.applicationPort()).String())
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	if err == nil && !strings.Contains(string(page), runner.HelloText) {
		return fmt.Errorf("%s answers %s with another page", m.name, answer.Status)
	}
	return err
}
