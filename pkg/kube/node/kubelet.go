package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
	"k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/metrics/legacyregistry"
	kubelet "k8s.io/kubernetes/cmd/kubelet/app"
	"k8s.io/kubernetes/cmd/kubelet/app/options"
	kubeletconfig "k8s.io/kubernetes/pkg/kubelet/apis/config"
	"k8s.io/kubernetes/pkg/kubelet/stats/pidlimit"
	kubelettypes "k8s.io/kubernetes/pkg/kubelet/types"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/node/exporter"
	"github.com/cairn-os/cairn/pkg/kube/offline"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
)

// healthzPort serves the kubelet's health, on the loopback address alone.
const healthzPort = firewall.KubeletHealthPort

// host is the part of the machine that the kubelet's configuration depends on.
type host struct {
	cgroupV1 bool
	oomScore int32 // of this process, as the supervisor set it
	memory   int64 // bytes
	disk     int64 // bytes, of the file system with the pods' files
	tasks    int64 // how many processes and threads the kernel allows
}

// inspectHost looks at the machine. dir is where the kubelet keeps the pods' files.
func inspectHost(dir string) (host, error) {
	var h host
	var st unix.Statfs_t
	if err := unix.Statfs("/sys/fs/cgroup", &st); err != nil {
		return h, fmt.Errorf("statfs /sys/fs/cgroup: %w", err)
	}
	h.cgroupV1 = st.Type != unix.CGROUP2_SUPER_MAGIC
	data, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		return h, err
	}
	score, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 32)
	if err != nil {
		return h, fmt.Errorf("oom_score_adj: %w", err)
	}
	h.oomScore = int32(score)
	if err := unix.Statfs(dir, &st); err != nil {
		return h, fmt.Errorf("statfs %s: %w", dir, err)
	}
	h.disk = int64(st.Blocks) * int64(st.Bsize)
	if h.memory, err = meminfo.Total(); err != nil {
		return h, err
	}
	limits, err := pidlimit.Stats()
	if err != nil {
		return h, err
	}
	if limits.MaxPID == nil {
		return h, errors.New("/proc/sys/kernel has no limit of processes")
	}
	h.tasks = *limits.MaxPID
	return h, nil
}

// kubeletPatience is how long a kubelet without static pods waits for an API server. Then it starts without one, and frees images and
// logs if the disk is full: this may be why no API server answers.
const kubeletPatience = 5 * time.Minute

// patience returns how long the kubelet waits for an API server. Static pods need none.
func patience(c *kubeletconfig.KubeletConfiguration) time.Duration {
	entries, err := os.ReadDir(c.StaticPodPath)
	isFile := errors.Is(err, unix.ENOTDIR)
	if len(entries) > 0 || isFile || c.StaticPodURL != "" {
		return time.Second // a server that is there answers sooner
	}
	return kubeletPatience
}

func (n *node) runKubelet(ctx context.Context) error {
	h, err := inspectHost(n.KubeletDir)
	if err != nil {
		return err
	}
	server, err := n.kubeletServer(h)
	if err != nil {
		return err
	}
	if err := n.limitLogs(ctx, &server.KubeletConfiguration); err != nil { // pods may run already
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case <-n.admitted:
	case <-n.offline.Offline():
	case <-time.After(patience(&server.KubeletConfiguration)):
	}
	if err := dropFutureContainers(ctx, server.ContainerRuntimeEndpoint); err != nil {
		n.log.Warn("containers that are younger than the clock not removed", "error", err)
	}
	legacyregistry.RawMustRegister(n.exporter())
	if err := n.endPodsAtShutdown(ctx, &server.KubeletConfiguration); err != nil {
		return err
	}
	deps, err := kubelet.UnsecuredDependencies(ctx, server, feature.DefaultFeatureGate)
	if err != nil {
		return fmt.Errorf("dependencies: %w", err)
	}
	if serverReady(n.balancer) || n.startedOffline() {
		n.awaitPolicies(ctx)
		awaitNames(ctx, n.log, n.network, n.Settings)
	}
	return kubelet.Run(ctx, server, deps, feature.DefaultFeatureGate)
}

// exporter returns what adds the machine's metrics to the kubelet's.
func (n *node) exporter() *exporter.Exporter {
	return exporter.New(exporter.Options{
		Root: "/", Server: n.Role == membership.Server, TLSDir: n.TLSDir, Status: inspect.New(inspect.OwnPaths()).Full, Cairnd: machineapi.Path,
		Store: n.StoreSocket, DNS: fmt.Sprint("127.0.0.1:", firewall.DNSMetricsPort), Log: n.log,
	})
}

// kubeletServer returns the kubelet's configuration: upstream's, with the changes for Cairn.
func (n *node) kubeletServer(h host) (*options.KubeletServer, error) {
	s, err := options.NewKubeletServer()
	if err != nil {
		return nil, fmt.Errorf("kubelet defaults: %w", err)
	}
	if len(n.addresses) == 0 {
		return nil, errors.New("kubelet: no node address")
	}
	s.KubeConfig = n.KubeconfigOf(offline.Kubelet)
	s.HostnameOverride = n.Name
	s.NodeIP = nodeIP(n.addresses)
	if len(n.ExternalIPs) > 0 {
		s.CloudProvider = "external" // see declared.Declaration
	}
	s.NodeLabels = n.registrationLabels()
	s.RegisterWithTaints = n.Taints
	s.RootDirectory = n.KubeletDir
	s.CertDirectory = filepath.Join(n.KubeletDir, "pki")
	s.PodLogsDir = n.LogDir
	s.StaticPodPath = n.StaticPodDir
	// One large image on a slow uplink must not hold up all other pods.
	s.SerializeImagePulls = false
	s.VolumePluginDir = filepath.Join(n.KubeletDir, "volume-plugins") // upstream's default is on the read-only root
	s.ContainerRuntimeEndpoint = "unix://" + n.Containerd
	s.ImageServiceEndpoint = s.ContainerRuntimeEndpoint
	s.ResolverConfig = n.ResolvConf
	s.ClusterDomain = n.Settings.ClusterDomain
	for _, a := range n.Settings.DNSIPs() { // also without the add-on: the owner's DNS takes over the Service
		s.ClusterDNS = append(s.ClusterDNS, a.String())
	}

	pair := pki.PairFile(n.TLSDir, pki.KubeletServer)
	s.TLSCertFile, s.TLSPrivateKeyFile = pair, pair
	s.Authentication.Anonymous.Enabled = false
	s.Authentication.Webhook.Enabled = true
	s.Authentication.X509.ClientCAFile = pki.CertFile(n.TLSDir, pki.KubeletCA) // it cannot know which kubeconfigs are revoked
	s.Authorization.Mode = kubeletconfig.KubeletAuthorizationModeWebhook
	s.ReadOnlyPort = 0
	s.HealthzPort = healthzPort
	s.HealthzBindAddress = "127.0.0.1"

	s.CgroupDriver = "cgroupfs" // there is no systemd
	s.FailCgroupV1 = !h.cgroupV1
	n.limitPods(s, h)
	s.KubeletFlags.SeccompDefault = true
	s.FailSwapOn = false
	s.OOMScoreAdj = h.oomScore
	s.MakeIPTablesUtilChains = false // nothing here uses iptables

	// Cards of 4 GB are common: hold less, tidy earlier.
	s.ContainerLogMaxSize = "4Mi"
	s.ContainerLogMaxFiles = 3
	s.ImageGCHighThresholdPercent = 80
	s.ImageGCLowThresholdPercent = 70
	s.EvictionHard = map[string]string{
		"memory.available": "64Mi", "nodefs.available": "5%", "nodefs.inodesFree": "5%", "imagefs.available": "5%",
	}
	// Of 5 minutes, in which pods would have no other machine to go to.
	s.EvictionPressureTransitionPeriod.Duration = 30 * time.Second
	s.ShutdownGracePeriod.Duration = shutdownPeriod
	if err := n.applyKubeletArgs(s); err != nil {
		return nil, err
	}
	if !s.SerializeImagePulls {
		s.MaxParallelImagePulls = new(int32(4)) // each pull takes memory
	}
	return s, nil
}

// limitPods keeps a part of the machine from all pods together, and limits the processes of each one. Without that, a pod that
// leaks threads makes clone fail for init and the store, and pods are promised the control plane's memory.
func (n *node) limitPods(s *options.KubeletServer, h host) {
	const most = 4096
	tasks := min(h.tasks/4, most)
	s.SystemReserved = map[string]string{
		"memory":            strconv.FormatInt(n.Role.ReservedMemory(h.memory), 10),
		"pid":               strconv.FormatInt(tasks, 10),
		"ephemeral-storage": strconv.FormatInt(min(h.disk/8, 4<<30), 10),
	}
	s.EnforceNodeAllocatable = []string{kubelettypes.NodeAllocatableEnforcementKey}
	s.PodPidsLimit = min((h.tasks-tasks)/2, most) // half, so that one pod leaves something for the others
}

// nodeIP joins the addresses as the kubelet expects them.
func nodeIP(addresses []netip.Addr) string {
	var all []string
	for _, a := range addresses {
		all = append(all, a.String())
	}
	return strings.Join(all, ",")
}

// NameServerFile returns the resolv.conf(5) whose name servers count for pods. The owner may name another one in the kubelet's arguments,
// as k3s's --resolv-conf does.
func (o Options) NameServerFile() string {
	file := o.ResolvConf
	for _, argument := range arguments(o.KubeletArgs) {
		if other, found := strings.CutPrefix(argument, "--resolv-conf="); found && other != "" {
			file = other
		}
	}
	return file
}

// applyKubeletArgs applies the owner's arguments, which overrule everything else.
func (n *node) applyKubeletArgs(s *options.KubeletServer) error {
	if len(n.KubeletArgs) == 0 {
		return nil
	}
	if err := kubeletFlags(s).Parse(arguments(n.KubeletArgs)); err != nil {
		return fmt.Errorf("cairn.cluster.kubelet_args: %w", err)
	}
	return nil
}

// kubeletFlags returns the flags that change s.
func kubeletFlags(s *options.KubeletServer) *pflag.FlagSet {
	fs := pflag.NewFlagSet("kubelet", pflag.ContinueOnError)
	s.KubeletFlags.AddFlags(fs)
	options.AddKubeletConfigFlags(fs, &s.KubeletConfiguration)
	addShutdownFlag(fs, &s.KubeletConfiguration)
	return fs
}

// arguments turns name=value into --name=value.
func arguments(args []string) []string {
	var all []string
	for _, a := range args {
		all = append(all, "--"+strings.TrimLeft(a, "-"))
	}
	return all
}

// registrationLabels returns the labels that a kubelet may give itself. The control plane sets the others.
func (n *node) registrationLabels() map[string]string {
	labels := make(map[string]string)
	for k, v := range n.Labels {
		f := options.NewKubeletFlags()
		f.NodeLabels = map[string]string{k: v}
		if k != config.PublishLabel && options.ValidateKubeletFlags(f) == nil {
			labels[k] = v
		}
	}
	return labels
}
