package node

import (
	"flag"
	"testing"

	"github.com/spf13/pflag"
	proxy "k8s.io/kubernetes/cmd/kube-proxy/app"
	"k8s.io/kubernetes/cmd/kubelet/app/options"

	"github.com/cairn-os/cairn/hack/flaglist"
	"github.com/cairn-os/cairn/pkg/config/component"
)

var update = flag.Bool("update", false, "write the golden files")

// TestFlagLists wants the configuration's check to know what the kubelet and kube-proxy take.
func TestFlagLists(t *testing.T) {
	s, err := options.NewKubeletServer()
	if err != nil {
		t.Fatal(err)
	}
	flaglist.Compare(t, component.Kubelet, flaglist.Of(kubeletFlags(s)), *update)
	flags := pflag.NewFlagSet(component.Proxy, pflag.ContinueOnError)
	proxy.NewOptions().AddFlags(flags)
	flaglist.Compare(t, component.Proxy, flaglist.Of(flags), *update)
}
