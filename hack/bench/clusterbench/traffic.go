package clusterbench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/hack/bench/traffic"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/child"
)

const (
	trafficImage = "cairn.local/traffic:1"
	// Services have consecutive ports from these on: Cairn's on its load balancer, and vanilla's on its nodes.
	firstBalancerPort, firstNodePort = 20000, 31000
	// clusterDNS is that of a cluster with the default networks.
	clusterDNS = "10.43.0.10:53"
	loadTime   = 2 * time.Second
)

// The Services that are measured, by their numbers. Those between them only exist.
const (
	controlService = iota
	nearService    // its pod is on the machine that is asked
	fewServices    = 30
)

// trafficPod takes its name and its node. trafficService takes its number, its pod, its two ports and that of the pod.
const (
	trafficPod = `
---
{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {nodeName: %[2]s, containers: [{name: c, image: "` + trafficImage + `", imagePullPolicy: Never}]}}`
	trafficService = `
---
{apiVersion: v1, kind: Service, metadata: {name: s%d}, spec: {type: LoadBalancer, selector: {app: %s}, ports: [{port: %d, nodePort: %d, targetPort: %d}]}}`
)

// traffic measures what a shop's customers wait for, in a cluster of two machines with few Services and with ten times as many.
func (r *run) traffic(ctx context.Context) (err error) {
	r.notes = append(r.notes,
		"traffic: 8 clients make connections or queries, and one takes bytes; vanilla has node ports, and plain routes between its pods",
		"DNS: vanilla has none, so the peer is a pod on the same machine that gives each query the same answer")
	archive := filepath.Join(r.Dir, "traffic.tar")
	if err := r.saveTrafficImage(ctx, archive); err != nil {
		return err
	}
	both, err := r.both(ctx, "net", 141, server, agent)
	defer endAll(both, &err)
	if err != nil {
		return err
	}
	var shops pair[*trafficShop]
	for i, c := range both {
		r.step.Update("start " + c.kind.name())
		if shops[i], err = r.openTrafficShop(ctx, c, archive); err != nil {
			return fmt.Errorf("%s: %w", c.kind.name(), err)
		}
	}
	for _, services := range []int{fewServices, 10 * fewServices} {
		if err := r.turns(1, fmt.Sprint(services, " Services"), both, func(i int, _ *machine) error { return shops[i].grow(ctx, services) }); err != nil {
			return err
		}
		if err := r.trafficFigures(ctx, both, shops); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) saveTrafficImage(ctx context.Context, archive string) error {
	program := filepath.Join(r.Dir, "trafficpod")
	build := exec.CommandContext(ctx, "go", "build", "-o", program, "./hack/bench/trafficpod")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if _, err := child.Output(build); err != nil {
		return err
	}
	image, imageErr := thirdparty.ProgramImage(r.Built.Hello, program)
	tag, tagErr := name.NewTag(trafficImage)
	if err := errors.Join(imageErr, tagErr); err != nil {
		return err
	}
	return tarball.WriteToFile(archive, tag, image)
}

// trafficShop is a cluster with the pod near on its server, and the pod far on its agent.
type trafficShop struct {
	*cluster
	owner     owner
	services  int
	near, far netip.Addr // of the pods
}

func (r *run) openTrafficShop(ctx context.Context, c *cluster, archive string) (s *trafficShop, err error) {
	for _, m := range c.machines {
		if err := m.bake(ctx, archive); err != nil {
			return nil, err
		}
	}
	s = &trafficShop{cluster: c}
	if s.owner, err = c.open(ctx, r.Built.Tree); err != nil {
		return nil, err
	}
	api, err := c.machines[0].client(ctx)
	if err == nil {
		err = c.machines[0].awaitAccount(ctx, api)
	}
	if err == nil {
		err = s.owner.apply(ctx, fmt.Sprintf(trafficPod, "near", c.machines[0].name)+fmt.Sprintf(trafficPod, "far", c.machines[1].name))
	}
	if err == nil {
		err = s.owner.run(ctx, "kubectl wait --for=condition=Ready --timeout=3m pod/near pod/far")
	}
	if err != nil {
		return nil, err
	}
	for name, address := range map[string]*netip.Addr{"near": &s.near, "far": &s.far} {
		pod, err := api.CoreV1().Pods(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		if *address, err = netip.ParseAddr(pod.Status.PodIP); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// grow adds Services until there are so many, and waits until the last one answers steadily. It leads to the pod far.
func (s *trafficShop) grow(ctx context.Context, services int) error {
	var manifest strings.Builder
	for ; s.services < services; s.services++ {
		pod, port := "far", traffic.StreamPort
		if s.services <= nearService {
			pod = "near"
		}
		if s.services == controlService {
			port = traffic.ControlPort
		}
		fmt.Fprintf(&manifest, trafficService, s.services, pod, firstBalancerPort+s.services, firstNodePort+s.services, port)
	}
	if err := s.owner.apply(ctx, manifest.String()); err != nil {
		return err
	}
	return s.machines[0].awaitSteady(ctx, "the last Service answers", func() bool {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := traffic.Load{Kind: traffic.Connections, Address: s.address(services - 1), For: time.Millisecond}.Rate(ctx)
		return err == nil
	})
}

// address returns where the server answers for a Service.
func (s *trafficShop) address(service int) string {
	first := firstBalancerPort
	if _, lacksBalancer := s.kind.(*vanilla); lacksBalancer {
		first = firstNodePort
	}
	return netip.AddrPortFrom(s.machines[0].address.Addr(), uint16(first+service)).String()
}

// fromPod has the pod near run a load.
func (s *trafficShop) fromPod(ctx context.Context, l traffic.Load) (float64, error) {
	body, _ := json.Marshal(l) // it has only texts and a number
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.address(controlService), bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	answer, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		return 0, errors.Join(err, fmt.Errorf("the pod answers: %s", text))
	}
	return strconv.ParseFloat(string(text), 64)
}

func (r *run) trafficFigures(ctx context.Context, both pair[*cluster], shops pair[*trafficShop]) error {
	label := fmt.Sprintf("%d Services: ", shops[0].services)
	measure := func(name, unit string, scale float64, budget bench.Budget, rate func(i int) (float64, error)) error {
		var rates pair[[]float64]
		err := r.turns(r.Plan.Rounds, name, both, func(i int, _ *machine) error {
			one, err := rate(i)
			rates[i] = append(rates[i], one/scale)
			return err
		})
		if err == nil {
			r.add(label+name, unit, budget, bench.Median(rates[0]), bench.Median(rates[1]))
		}
		return err
	}
	var errs []error
	for _, k := range []struct {
		kind  traffic.Kind
		unit  string
		scale float64
	}{{traffic.Connections, "1/s", 1}, {traffic.Bytes, "MB/s", 1e6}} {
		load := func(address string) traffic.Load { return traffic.Load{Kind: k.kind, Address: address, For: loadTime} }
		for _, way := range []struct {
			name string
			rate func(*trafficShop) (float64, error)
		}{
			{"through a load balancer to its own pod", func(s *trafficShop) (float64, error) { return load(s.address(nearService)).Rate(ctx) }},
			{"through it to another machine", func(s *trafficShop) (float64, error) { return load(s.address(s.services - 1)).Rate(ctx) }},
			{"between pods on two machines", func(s *trafficShop) (float64, error) {
				return s.fromPod(ctx, load(netip.AddrPortFrom(s.far, traffic.StreamPort).String()))
			}},
		} {
			errs = append(errs, measure(string(k.kind)+" "+way.name, k.unit, k.scale, bench.AtLeastPeer(rateGoal), func(i int) (float64, error) {
				return way.rate(shops[i])
			}))
		}
	}
	var names []string
	for i := range shops[0].services {
		names = append(names, fmt.Sprintf("s%d.%s.svc.cluster.local.", i, namespace))
	}
	servers := pair[string]{clusterDNS, netip.AddrPortFrom(shops[0].near, traffic.EchoPort).String()}
	return errors.Join(append(errs, measure("DNS queries for their names", "1/s", 1, bench.Budget{}, func(i int) (float64, error) {
		return shops[0].fromPod(ctx, traffic.Load{Kind: traffic.Queries, Address: servers[i], Names: names, For: loadTime})
	}))...)
}
