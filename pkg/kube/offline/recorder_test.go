package offline

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
	"github.com/cairn-os/cairn/pkg/problem"
)

// cluster is a real API server, without controllers.
type cluster struct {
	t *testing.T
	kubernetes.Interface
	url string
}

func newCluster(t *testing.T) cluster {
	server := apiservertest.Start(t)
	c := cluster{t, server.Client(t, apiservertest.Admin), server.Config(apiservertest.Admin).Host}
	eventually(t, "the namespaces exist", func() bool {
		all, err := c.CoreV1().Namespaces().List(t.Context(), metav1.ListOptions{})
		return err == nil && len(all.Items) == 4
	})
	_, err := c.CoreV1().ServiceAccounts("default").Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: inDefault("default")}, metav1.CreateOptions{})
	must(t, err)
	c.create(nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "till"}})
	c.patch(nodes, "", "till", "status", `{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
	c.create(configMaps, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: enabled.ConfigMap}, Data: enabled.Set{enabled.DNS: "true", enabled.NetworkPolicy: "true"},
	})
	return c
}

func inDefault(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": name}}
}

func (c cluster) create(r resource, o object) {
	c.t.Helper()
	must(c.t, r.client(c).Post().NamespaceIfScoped(o.GetNamespace(), o.GetNamespace() != "").Resource(string(r)).Body(o).Do(c.t.Context()).Error())
}

func (c cluster) patch(r resource, namespace, name, part, patch string) {
	c.t.Helper()
	request := r.client(c).Patch(types.MergePatchType).NamespaceIfScoped(namespace, namespace != "").Resource(string(r)).Name(name)
	must(c.t, request.SubResource(strings.Fields(part)...).Body([]byte(patch)).Do(c.t.Context()).Error())
}

// addApplication adds a pod with a Secret and a ConfigMap of 1 KiB each, and its Service.
func (c cluster) addApplication(number int, node string) {
	name, address, kib := fmt.Sprint("app-", number), fmt.Sprintf("10.42.%d.%d", number/250, 1+number%250), strings.Repeat("x", 1024)
	own := corev1.LocalObjectReference{Name: name}
	c.create(secrets, &corev1.Secret{ObjectMeta: inDefault(name), StringData: map[string]string{"key": kib}})
	c.create(configMaps, &corev1.ConfigMap{ObjectMeta: inDefault(name), Data: map[string]string{"key": kib}})
	c.create(pods, &corev1.Pod{ObjectMeta: inDefault(name), Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{
		Name: "app", Image: "registry.example/shop/app:1.2.3", Ports: []corev1.ContainerPort{{ContainerPort: 80}},
		EnvFrom: []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: own}}, {ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: own}}},
	}}}})
	c.patch(pods, "default", name, "status", fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q, "podIPs": [{"ip": %[1]q}]}}`, address))
	c.create(services, &corev1.Service{ObjectMeta: inDefault(name), Spec: corev1.ServiceSpec{Selector: inDefault(name).Labels, Ports: []corev1.ServicePort{{Port: 80}}}})
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: inDefault(name), AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}},
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{address}, NodeName: &node, TargetRef: &corev1.ObjectReference{Kind: "Pod", Name: name}}},
	}
	slice.Labels[discoveryv1.LabelServiceName] = name
	c.create(endpointSlices, slice)
}

// addClaim adds a local volume and a claim that is bound to it.
func (c cluster) addClaim(claim, volume string) {
	size, modes := corev1.ResourceList{corev1.ResourceStorage: apiresource.MustParse("1Gi")}, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	c.create(volumes, &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: volume}, Spec: corev1.PersistentVolumeSpec{
		Capacity: size, AccessModes: modes, PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/" + volume}},
	}})
	c.create(claims, &corev1.PersistentVolumeClaim{ObjectMeta: inDefault(claim), Spec: corev1.PersistentVolumeClaimSpec{
		AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: size}, VolumeName: volume,
	}})
	c.patch(claims, "default", claim, "status", `{"status": {"phase": "Bound"}}`)
}

func TestRecorder(t *testing.T) {
	c := newCluster(t)
	c.addApplication(0, "till")
	rec := recorder{node: "till", client: c, changed: make(changes.Signal, 1), sources: map[query]*source{}}
	await := func(what string, holds func(record) bool) (r record) {
		t.Helper()
		eventually(t, what, func() bool {
			var missing []query
			var err error
			r, missing, err = rec.present(t.Context())
			must(t, err)
			return len(missing) == 0 && holds(r)
		})
		return r
	}
	has := func(text string) func(record) bool {
		return func(r record) bool { return strings.Contains(fmt.Sprintf("%s", r.Lists), text) }
	}

	// Each watch keeps its order. So once a label has come and gone, the record has seen the change before it.
	before := await("the record is complete", has(`"kubernetes"`))
	const leader = `{"metadata": {"annotations": {"leader": "renewed at 18:02"}}}`
	for _, idle := range []struct {
		of                           resource
		namespace, name, part, patch string
	}{
		{nodes, "", "till", "", leader},
		{nodes, "", "till", "status", `{"status": {"images": [{"sizeBytes": 1}],
			"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": "2027-01-08T18:02:00Z"}, {"type": "DiskPressure", "status": "True"}]}}`},
		{pods, "default", "app-0", "status", `{"status": {"conditions": [{"type": "Ready", "status": "True", "lastProbeTime": "2027-01-08T18:02:00Z"}]}}`},
		{configMaps, "default", "app-0", "", leader},
		{secrets, "default", "app-0", "", leader},
		{services, "default", "app-0", "", leader},
		{endpointSlices, "default", "app-0", "", leader},
	} {
		c.patch(idle.of, idle.namespace, idle.name, idle.part, idle.patch)
		c.patch(idle.of, idle.namespace, idle.name, "", `{"metadata": {"labels": {"passing": "mark"}}}`)
		await("the label has come", has("passing"))
		c.patch(idle.of, idle.namespace, idle.name, "", `{"metadata": {"labels": {"passing": null}}}`)
		if after := await("the label has gone", func(r record) bool { return !has("passing")(r) }); !after.sameAs(before) {
			t.Fatalf("%s changes the record of %s", idle.patch, idle.of)
		}
	}

	ledger := &corev1.Pod{ObjectMeta: inDefault("ledger"), Spec: corev1.PodSpec{
		NodeName: "till", Containers: []corev1.Container{{Name: "c", Image: "ledger"}},
		Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "sales"}}}},
	}}
	c.create(pods, ledger)
	await("the record knows that there is no claim", has("metadata.name=sales"))
	c.addClaim("sales", "first")
	await("the record has a claim that came after its pod", has(`"/first"`))

	ctx := t.Context()
	must(t, c.CoreV1().Pods("default").Delete(ctx, "ledger", *metav1.NewDeleteOptions(0)))
	c.patch(claims, "default", "sales", "", `{"metadata": {"finalizers": null}}`)
	must(t, c.CoreV1().PersistentVolumeClaims("default").Delete(ctx, "sales", metav1.DeleteOptions{}))
	c.addClaim("sales", "second")
	c.create(pods, ledger)
	await("the record has a claim that was replaced with its pod", has(`"/second"`))
}

// costServer is the variable that makes TestRecordMemory a node of the API server at that URL.
const costServer = "CAIRN_RECORD_OF"

// TestRecordMemory measures heap and stacks in a process of its own, because the API server runs in this one.
func TestRecordMemory(t *testing.T) {
	lane.Long(t, 2, lane.Unit)
	if url := os.Getenv(costServer); url != "" {
		printCost(t, url)
		return
	}
	c := newCluster(t)
	measure := func(what string, budgetKiB int) {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestRecordMemory$")
		child.Env = append(child.Environ(), costServer+"="+c.url)
		out, err := child.CombinedOutput()
		found := regexp.MustCompile(`(\d+) KiB of memory.*`).FindSubmatch(out)
		if err != nil || found == nil {
			t.Fatalf("%v\n%s", err, out)
		}
		t.Logf("%s: %s", what, found[0])
		if kib, _ := strconv.Atoi(string(found[1])); kib > budgetKiB {
			t.Errorf("want at most %d KiB", budgetKiB)
		}
	}
	for i := range 50 {
		c.addApplication(i, "till")
	}
	measure("50 pods, each with a Service, a Secret and a ConfigMap", 5<<10)
	for i := range 500 {
		c.addApplication(50+i, "other")
	}
	c.create(policies, &networkingv1.NetworkPolicy{ObjectMeta: inDefault("closed")})
	measure("and 500 more elsewhere, with a NetworkPolicy", 5<<10)
}

func printCost(t *testing.T, url string) {
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: url, BearerToken: apiservertest.Admin, QPS: -1, TLSClientConfig: rest.TLSClientConfig{Insecure: true}})
	_, err := client.Discovery().ServerVersion() // a node has this connection anyway
	must(t, err)
	f := Files{Node: "till", CAFile: filepath.Join(t.TempDir(), "ca.crt"), RunDir: t.TempDir(), Disk: filepath.Join(t.TempDir(), FileName), Keep: KeepAll}
	must(t, os.WriteFile(f.CAFile, newCA(t), 0o600))
	used := func() int {
		runtime.GC() // the second one empties the pools
		debug.FreeOSMemory()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc+m.StackInuse) >> 10
	}
	before, admitted := used(), make(chan struct{})
	close(admitted)
	k := New(Options{
		Files: f, Client: client, Admitted: admitted, Log: discard, Problems: new(problem.Board),
		ServerReady: func() bool { return true }, Removed: func() bool { return false }, Reserve: func(podaddress.ByPod) error { return nil },
	})
	ctx, cancel := context.WithCancel(t.Context())
	var ended sync.WaitGroup
	defer ended.Wait()
	defer cancel()
	ended.Go(func() { _ = k.Run(ctx) }) // then there is no file
	var file os.FileInfo
	eventually(t, "the record is written", func() bool { file, err = os.Stat(f.Disk); return err == nil })
	k.mu.Lock() // between two updates
	defer k.mu.Unlock()
	fmt.Printf("%d KiB of memory, and a file of %d KiB\n", used()-before, file.Size()>>10)
}
